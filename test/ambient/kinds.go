package ambient

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// A Kind is a kind of event. docs/internals/testing.md describes each.
type Kind string

// These are the kinds.
const (
	RouterReboots         Kind = "router-reboots"
	RouterChangesMAC      Kind = "router-changes-mac"
	RouterLimitsARP       Kind = "router-limits-arp"
	RouterIgnoresARP      Kind = "router-ignores-arp"
	RouterDropsRequests   Kind = "router-drops-requests"
	RouterDropsAnswers    Kind = "router-drops-answers"
	RouterDropsHairpin    Kind = "router-drops-hairpin"
	RouterDiesWithStandby Kind = "router-dies-with-standby"
	RouterDiesWithOwner   Kind = "router-dies-with-owner"

	SwitchPauses    Kind = "switch-pauses"
	SwitchRestarts  Kind = "switch-restarts"
	FirstLANPauses  Kind = "first-lan-pauses"
	SecondLANPauses Kind = "second-lan-pauses"

	AllowList       Kind = "allow-list"
	LimitPerAddress Kind = "limit-per-address"
	FirewallsReload Kind = "firewalls-reload"
	ServersReload   Kind = "servers-reload"
	PortRetired     Kind = "port-retired"
	MachinePauses   Kind = "machine-pauses"

	ClientsOnlyKeep         Kind = "clients-only-keep"
	ClientsFallSilent       Kind = "clients-fall-silent"
	ClientBanned            Kind = "client-banned"
	StrangersKnock          Kind = "strangers-knock"
	StrangersWithoutStandby Kind = "strangers-without-standby"

	OverloadProxyFull     Kind = "overload-proxy-full"
	OverloadPeak          Kind = "overload-peak"
	OverloadConntrackFull Kind = "overload-conntrack-full"
	OverloadServersSlow   Kind = "overload-servers-slow"
	OverloadServersHang   Kind = "overload-servers-hang"
	OverloadServersDie    Kind = "overload-servers-die"
)

// A Harm says which clients an event itself fails, whatever runs on the directors.
type Harm int

// These are the harms.
const (
	HarmsNobody Harm = iota
	HarmsFarClient
	HarmsAllClients
)

// A Role is a director's index in Site.Directors.
type Role int

// These are the roles that events act on.
const (
	Owner Role = iota
	Standby
)

// Traits is what a judge must know of a kind.
type Traits struct {
	Kind Kind
	Harm Harm
	// IsInstant is set if the harm lasts only a moment, so that all clients may miss it.
	IsInstant bool
	// Kills lists the directors that lose their power, and boot at the repair.
	Kills []Role
	// NeedsSecondLAN is set if the event needs Site.SecondLAN.
	NeedsSecondLAN bool
	// NeedsLocalServers is set if the servers must run on the directors.
	NeedsLocalServers bool
	// IsOverload is set if the directors cannot keep up with the clients. Such an event needs Director.SetLoad.
	IsOverload bool

	// shortest and longest bound the event's length. Both are 0 for the usual bounds.
	shortest, longest time.Duration
	act               func(*run) error
}

// Seeds take these kinds in turn. So a new kind changes the meaning of every seed.
var allTraits = []Traits{
	{Kind: RouterReboots, act: (*run).rebootRouter, Harm: HarmsFarClient},
	{Kind: RouterChangesMAC, act: (*run).changeRouterMAC, Harm: HarmsFarClient, IsInstant: true},
	{Kind: RouterLimitsARP, act: dropARPAtRouter("limit rate over 1/second burst 1 packets")},
	{Kind: RouterIgnoresARP, act: dropARPAtRouter("")},
	{Kind: RouterDropsRequests, act: dropAtRouter("iifname " + farInterface), Harm: HarmsFarClient},
	{Kind: RouterDropsAnswers, act: dropAtRouter("oifname " + farInterface), Harm: HarmsFarClient},
	{Kind: RouterDropsHairpin, act: dropAtRouter("iifname eth0 oifname eth0")},
	{Kind: RouterDiesWithStandby, act: killRouterWith(Standby), Harm: HarmsFarClient, Kills: []Role{Standby}},
	{Kind: RouterDiesWithOwner, act: killRouterWith(Owner), Harm: HarmsFarClient, Kills: []Role{Owner}},

	{Kind: SwitchPauses, act: (*run).pauseSwitch, Harm: HarmsAllClients, shortest: time.Second, longest: 30 * time.Second},
	{Kind: SwitchRestarts, act: (*run).restartSwitch, Harm: HarmsAllClients, shortest: 3 * time.Second, longest: 20 * time.Second},
	{Kind: FirstLANPauses, act: (*run).pauseFirstLAN, Harm: HarmsAllClients, NeedsSecondLAN: true, shortest: time.Second, longest: 30 * time.Second},
	{Kind: SecondLANPauses, act: (*run).pauseSecondLAN, NeedsSecondLAN: true, shortest: time.Second, longest: 30 * time.Second},

	{Kind: AllowList, act: (*run).admitOnlyClients},
	{Kind: LimitPerAddress, act: (*run).limitEachAddress},
	{Kind: FirewallsReload, act: (*run).reloadFirewalls, IsInstant: true},
	{Kind: ServersReload, act: (*run).reloadServers, Harm: HarmsAllClients, IsInstant: true, NeedsLocalServers: true},
	{Kind: PortRetired, act: (*run).retirePort, NeedsLocalServers: true},
	{Kind: MachinePauses, act: (*run).pauseOwner, Harm: HarmsAllClients, NeedsLocalServers: true, shortest: time.Second, longest: time.Second},

	{Kind: ClientsOnlyKeep, act: (*run).awaitEnd},
	{Kind: ClientsFallSilent, act: (*run).awaitEnd},
	{Kind: ClientBanned, act: (*run).banVisitor},
	{Kind: StrangersKnock, act: (*run).awaitEnd},
	{Kind: StrangersWithoutStandby, act: (*run).killStandby, Kills: []Role{Standby}},

	{Kind: OverloadProxyFull, act: loadServers(IsFull), Harm: HarmsAllClients, IsOverload: true},
	{Kind: OverloadPeak, act: (*run).causePeak, Harm: HarmsAllClients, IsOverload: true, shortest: 30 * time.Second, longest: 45 * time.Second},
	{Kind: OverloadConntrackFull, act: (*run).fillConntrack, Harm: HarmsAllClients, IsOverload: true},
	{Kind: OverloadServersSlow, act: loadServers(IsSlow), Harm: HarmsAllClients, IsOverload: true},
	{Kind: OverloadServersHang, act: loadServers(Hangs), Harm: HarmsAllClients, IsOverload: true},
	{Kind: OverloadServersDie, act: loadServers(IsDead), Harm: HarmsAllClients, IsOverload: true},
}

// ListAllKinds returns all kinds.
func ListAllKinds() (kinds []Kind) {
	for _, t := range allTraits {
		kinds = append(kinds, t.Kind)
	}
	return kinds
}

// ListKinds returns the kinds without overload, which only a comparison with another program can judge.
func ListKinds() []Kind {
	return slices.DeleteFunc(ListAllKinds(), func(k Kind) bool { return k.Traits().IsOverload })
}

// ParseKinds reads a list such as "allow-list,router". A word selects the known kinds that begin
// with it, and "all" selects all of them.
func ParseKinds(list string, known []Kind) (kinds []Kind, err error) {
	if list == "all" {
		return known, nil
	}
	for word := range strings.SplitSeq(list, ",") {
		matching := slices.DeleteFunc(slices.Clone(known), func(k Kind) bool { return !strings.HasPrefix(string(k), word) })
		if word == "" || len(matching) == 0 {
			return nil, fmt.Errorf("kind %q: give all, or the beginning of one of %v", word, known)
		}
		kinds = append(kinds, matching...)
	}
	return kinds, nil
}

// Traits returns the traits of one of ListAllKinds.
func (k Kind) Traits() Traits { return allTraits[slices.Index(ListAllKinds(), k)] }
