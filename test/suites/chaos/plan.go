package chaos

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"saru/test/lib/ambient"
)

// A Variant is the kind of site.
type Variant string

const (
	// Native has saru alone, with target local and a server on each director. It needs no IPVS.
	Native Variant = "native"
	// Guest has all three daemons, IPVS and two real servers.
	Guest Variant = "guest"
)

const (
	// numDirectors is the most directors of a site. A pair leaves the last entry of each array unused.
	numDirectors = 3
	numServers   = 2
	// minSteps is the length at which a plan gets no further episode.
	minSteps = 7
)

// Config is what a seed chooses for the whole run.
type Config struct {
	Variant Variant
	Mode    string
	// Forwarding is "dr", "nat", "tun" or "gue", as in checkd.toml, or "local".
	Forwarding string
	// HasOwnNetwork gives the directors a network for themselves, beside the clients' LAN.
	HasOwnNetwork bool
	// HasPreference, Failback and HasResources apply to mode single.
	HasPreference, Failback, HasResources bool
	// HasGroup gives a share in mode single an address on a second interface, and a route. Only
	// the owner has them, and the clients' address.
	HasGroup bool
	// StartsWithSecondVIP makes a change of the addresses remove one, instead of adding it.
	StartsWithSecondVIP bool
	// IsPair gives the site two directors instead of three.
	IsPair bool
	// IsConverted takes the files from a keepalived.conf with a notify script. It needs mode single.
	IsConverted bool
	// HasNextHops gives a share in mode spread next hops, through which the router sends the far client.
	HasNextHops bool
}

func (c Config) countDirectors() int {
	if c.IsPair {
		return 2
	}
	return numDirectors
}

// sendsAnswers reports whether the answers to clients leave from the directors.
func (c Config) sendsAnswers() bool { return c.Forwarding == "local" || c.Forwarding == "nat" }

// hasPrograms reports whether the directors run programs that might start their servers.
func (c Config) hasPrograms() bool { return c.HasResources || c.IsConverted }

func (c Config) String() string {
	words := []string{c.Mode, c.Forwarding}
	for _, option := range []struct {
		isSet bool
		word  string
	}{
		{c.IsPair, "pair"},
		{c.IsConverted, "converted"},
		{c.HasOwnNetwork, "own-network"},
		{c.HasNextHops, "next-hops"},
		{c.HasPreference, "prefer"},
		{c.Failback, "failback"},
		{c.HasResources, "resources"},
		{c.HasGroup, "group"},
		{c.StartsWithSecondVIP, "two-addresses"},
	} {
		if option.isSet {
			words = append(words, option.word)
		}
	}
	return strings.Join(words, " ")
}

// daemons lists a director's daemons in the order in which they start.
func (c Config) daemons() []string {
	if c.Variant == Native {
		return []string{"saru"}
	}
	return []string{"checkd", "syncd", "saru"}
}

// A Step is one action, or the repair of an earlier one.
type Step struct {
	Kind Kind
	// Target is the index of a real server, or the role of a director. Role 0 goes to the director that
	// has the share in mode single, or the virtual IP in mode spread, at the start of the episode. Otherwise d1 has it.
	Target int
	// Daemon is set for the kinds that act on one daemon.
	Daemon   string
	IsRepair bool
	// Watch is the time for which the step is watched at least.
	Watch time.Duration
	// Ambient is set for an event around the cluster.
	Ambient ambient.Event
}

// roles returns the roles of the directors that the step acts on.
func (s Step) roles() []int {
	switch s.Kind.info().target {
	case onDirector, onDaemon:
		return []int{s.Target}
	case onTwoDirectors:
		return []int{s.Target, (s.Target + 1) % numDirectors}
	}
	return nil
}

// describe returns the step in words. names has the director of each role.
func (s Step) describe(names [numDirectors]string) string {
	if s.isAmbient() {
		return s.Ambient.String()
	}
	words := []string{string(s.Kind)}
	if s.IsRepair {
		words = []string{"repair", string(s.Kind)}
	}
	if s.Daemon != "" {
		words = append(words, s.Daemon)
	}
	for _, role := range s.roles() {
		words = append(words, names[role])
	}
	if s.Kind.info().target == onServer {
		words = append(words, fmt.Sprintf("r%d", s.Target+1))
	}
	return strings.Join(words, " ")
}

// A Plan is all that a seed decides.
type Plan struct {
	Seed   uint64
	Config Config
	// Hosts has an entry for each director, from d1 on.
	Hosts []Host
	Steps []Step
	// SoakDuration is 0 except in a soak: see NewSoak.
	SoakDuration time.Duration
}

func (p Plan) String() string {
	names := [numDirectors]string{"d1", "d2", "d3"}
	if isSingle(p.Config) {
		names = [numDirectors]string{"owner", "standby-1", "standby-2"}
	} else if isSpread(p.Config) {
		names = [numDirectors]string{"holder", "other-1", "other-2"}
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s seed %d: %v, HOSTS=%s\n", p.Config.Variant, p.Seed, p.Config, p.DescribeHosts())
	for i, e := range expectations(p) {
		fmt.Fprintf(&b, "  %2d  %-42s %v\n", i+1, p.Steps[i].describe(names), e)
	}
	return b.String()
}

// NewPlan returns the plan of a seed.
func NewPlan(variant Variant, seed uint64) Plan {
	p := chooseConfigAndSteps(variant, seed)
	p.Steps = append(p.Steps, chooseAmbientSteps(p.Config, seed, ambient.ListKinds())...)
	p.Hosts = chooseHosts(p.Config, seed)
	return p
}

func chooseConfigAndSteps(variant Variant, seed uint64) Plan {
	r := rand.New(rand.NewPCG(seed, uint64(len(variant))))
	p := Plan{Seed: seed, Config: chooseConfig(r, variant)}
	if seed >= FirstSpreadSeed {
		p.Config = chooseSpreadConfig(r, variant, seed)
	} else if seed >= FirstRoutedSeed {
		p.Config = chooseRoutedConfig(r, variant)
	}
	if isOnLAN(p.Config) && isPairSeed(seed) {
		return newPairPlan(r, variant, seed)
	}
	quietEpisode := r.IntN(3)
	for episode := 0; len(p.Steps) < minSteps || episode <= quietEpisode; episode++ {
		if episode == quietEpisode {
			p.Steps = append(p.Steps, Step{Kind: quiet})
		} else {
			p.Steps = append(p.Steps, chooseEpisode(r, p.Config)...)
		}
	}
	p.Steps = chooseWatchTimes(r, p.Steps)
	// Directors remember what gossip has told them. So only a cluster in which all have started
	// since shows whether the master can forward without it. In a guest that would take minutes.
	if variant == Native && p.Config.Mode == "forward" && r.IntN(2) == 0 {
		const watch = 3 * time.Second
		blocked := r.IntN(numDirectors)
		p.Steps = append(p.Steps, Step{Kind: blockGossip, Target: blocked, Watch: watch},
			Step{Kind: restartAll, Watch: healthLimit + holdTime}, Step{Kind: blockGossip, Target: blocked, IsRepair: true, Watch: watch})
	}
	p.Config.HasGroup, p.Config.StartsWithSecondVIP = isSingle(p.Config) && r.IntN(3) > 0, r.IntN(2) == 0
	p.Steps = append(p.Steps, chooseWatchTimes(r, chooseLastEpisode(r, p.Config))...)
	if isOnLAN(p.Config) {
		p.Steps = append(p.Steps, chooseWatchTimes(r, chooseTroubleEpisode(r, p.Config))...)
	}
	return p
}

func chooseWatchTimes(r *rand.Rand, steps []Step) []Step {
	for i := range steps {
		s := &steps[i]
		// An episode may have asked for a time already.
		minWatch := max(s.Watch, s.Kind.info().minWatch)
		// Most steps end as soon as all is as it should be. Some go on beyond every deadline.
		s.Watch = choose(r, 3*time.Second, 3*time.Second, 3*time.Second, 3*time.Second, 6*time.Second, 14*time.Second)
		if !s.IsRepair {
			s.Watch = max(s.Watch, minWatch)
		}
	}
	return steps
}

// chooseLastEpisode returns an episode that begins with a failing tracker, a group's lost
// interface or a change of the addresses. Most have any other event beside that.
func chooseLastEpisode(r *rand.Rand, c Config) []Step {
	kinds := []Kind{trackerDegrades, trackerCloses, finishedAddressChange, finishedAddressChange, undoneAddressChange}
	if c.HasGroup {
		kinds = append(kinds, groupLinkDown, groupLinkDown)
	}
	// Role 0 is the owner in mode single.
	steps := []Step{{Kind: choose(r, kinds...), Target: choose(r, 0, 0, 1, c.countDirectors()-1)}}
	if r.IntN(3) > 0 && !c.IsPair {
		steps = append(steps, chooseEventBeside(r, c, steps[0]))
	}
	return appendRepairs(r, steps)
}

// chooseTroubleEpisode returns an episode in which one director is alive and works badly. With IPVS
// it may instead have one director without syncd, and then another without checkd.
func chooseTroubleEpisode(r *rand.Rand, c Config) []Step {
	if withIPVS(c) && r.IntN(5) == 0 {
		// The second director could go on serving, and the first lacks the connections since its step.
		noSyncd := Step{Kind: kill, Daemon: "syncd", Target: 1, Watch: 12 * time.Second}
		noCheckd := Step{Kind: stop, Daemon: "checkd", Watch: 20 * time.Second}
		return appendRepairs(r, []Step{noSyncd, noCheckd})
	}
	kind := choose(r, deaf, deaf, mute, mute, congested, congested, lossy, shortStall, shortStall, lostAddress, lostRoute)
	return appendRepairs(r, []Step{{Kind: kind, Target: r.IntN(c.countDirectors())}})
}

func choose[T any](r *rand.Rand, options ...T) T { return options[r.IntN(len(options))] }

func chooseConfig(r *rand.Rand, variant Variant) Config {
	c := Config{Variant: variant, Forwarding: "local", HasOwnNetwork: r.IntN(2) == 0}
	c.Mode = choose(r, "flood", "forward", "forward", "forward", "single", "single")
	if variant == Guest {
		c.Forwarding = choose(r, "dr", "tun")
		// LVS-NAT works only in these modes.
		if (c.Mode == "flood" || isSingle(c)) && r.IntN(5) < 2 {
			c.Forwarding = "nat"
		}
	}
	if isSingle(c) {
		c.HasPreference, c.Failback, c.HasResources = r.IntN(3) > 0, r.IntN(3) > 0, r.IntN(5) < 2
	}
	return c
}

// chooseEpisode returns one or two events, followed by their repairs in any order.
func chooseEpisode(r *rand.Rand, c Config) []Step {
	steps := []Step{chooseEvent(r, c)}
	first := steps[0]
	if followers := likelyFollowers(c, first); len(followers) > 0 && r.IntN(3) > 0 {
		steps = append(steps, choose(r, followers...))
	} else if hasEventBeside(c, first) && (first.Kind == freeze || r.IntN(5) < 2) {
		steps = append(steps, chooseEventBeside(r, c, first))
	}
	return appendRepairs(r, steps)
}

// hasEventBeside reports whether another event can happen before first is repaired. Only a freeze
// goes with the death of all servers.
func hasEventBeside(c Config, first Step) bool {
	return first.Kind.info().hasRepair && (first.Kind != allServersDead || freeze.info().fits(c))
}

// chooseEventBeside returns an event that may happen before first is repaired.
func chooseEventBeside(r *rand.Rand, c Config, first Step) Step {
	for {
		if second := chooseEvent(r, c); canOverlap(c, first, second) {
			return second
		}
	}
}

func appendRepairs(r *rand.Rand, steps []Step) []Step {
	for _, i := range r.Perm(len(steps)) {
		if repair := steps[i]; repair.Kind.info().hasRepair {
			repair.IsRepair = true
			steps = append(steps, repair)
		}
	}
	return steps
}

func chooseEvent(r *rand.Rand, c Config) Step {
	var weighted []kindInfo
	for _, info := range kindInfos {
		if info.fits == nil || info.fits(c) {
			weighted = append(weighted, slices.Repeat([]kindInfo{info}, info.weight)...)
		}
	}
	info := choose(r, weighted...)
	s := Step{Kind: info.kind}
	switch {
	case info.target == onCluster:
	case info.target == onServer:
		s.Target = r.IntN(numServers)
	case info.kind == move:
		s.Target = choose(r, 1, c.countDirectors()-1)
	case isSingle(c), isSpread(c) && !c.HasNextHops:
		s.Target = choose(r, 0, 0, 0, 1, c.countDirectors()-1)
	default:
		s.Target = r.IntN(c.countDirectors())
	}
	if info.target == onDaemon {
		s.Daemon = choose(r, c.daemons()...)
	}
	return s
}

// likelyFollowers lists events that show the harm of a first event, which does little by itself.
// Independent choices would seldom bring them together.
func likelyFollowers(c Config, first Step) []Step {
	same, next := first.Target, (first.Target+1)%numDirectors
	switch {
	case first.Kind == blockGossip:
		return []Step{{Kind: restart, Target: same, Daemon: "saru"}, {Kind: restart, Target: next, Daemon: "saru"}, {Kind: drain, Target: same}}
	case first.Daemon == "checkd" && (first.Kind == stop || first.Kind == kill):
		return []Step{{Kind: deadServer}, {Kind: deadServer, Target: 1}, {Kind: flushIPVS, Target: same}}
	case isSingle(c) && withoutIPVS(c) && same != 0 && (first.Kind == stop || first.Kind == kill || first.Kind == powerCut):
		// Two directors are left, and only one of them can test the owner.
		return []Step{{Kind: bootWithNoServer}, {Kind: deadLocalServer}}
	case first.Kind == freeze && isSingle(c):
		return []Step{{Kind: blockClients}}
	}
	return nil
}

// canOverlap reports whether second may happen before first is repaired. It leaves one director
// untouched, which the model relies on, and keeps a repair from undoing the other event.
func canOverlap(c Config, first, second Step) bool {
	a, b := first.Kind.info().target, second.Kind.info().target
	if a == onServer && b == onServer {
		return first.Target != second.Target
	}
	if first.Kind == second.Kind && a == onCluster {
		return false
	}
	for _, pair := range [][2]Step{{first, second}, {second, first}} {
		one, other := pair[0], pair[1]
		if one.Kind == allServersDead && other.Kind != freeze {
			return false
		}
		// The lab's switch has only one far half.
		if one.Kind == silentLink && other.Kind == silentLink {
			return false
		}
	}
	touched := slices.Concat(first.roles(), second.roles())
	slices.Sort(touched)
	return len(touched) < c.countDirectors() && len(slices.Compact(slices.Clone(touched))) == len(touched)
}
