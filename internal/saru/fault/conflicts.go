package fault

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"
)

// An AddressConflict is a host that claims a virtual address, such as an old keepalived or a
// misconfigured server.
type AddressConflict struct {
	Addr       string    `json:"addr"`
	MAC        string    `json:"mac"`
	LastSeenAt time.Time `json:"last"`

	// HostAddr is the host's own address, if the kernel's neighbour table has one for the MAC.
	HostAddr string `json:"host,omitempty"`
	// Director is set if the MAC belongs to a director of this cluster.
	Director string `json:"director,omitempty"`
	// HasEnded means that the host no longer claims the address. It stays listed for a while.
	HasEnded bool `json:"ended,omitempty"`
	// IsNextHop means that Addr is a next hop of mode spread, to which the host probably has the older right.
	IsNextHop bool `json:"next_hop,omitempty"`
}

// Text describes the conflict and its remedy.
func (c AddressConflict) Text() string {
	cause, remedy, _ := describeConflicts([]AddressConflict{c})
	return cause + ": " + remedy
}

// groupLastingConflicts returns the conflicts that have not ended, in a list for each host.
func groupLastingConflicts(all []AddressConflict) (groups [][]AddressConflict) {
	conflictsByMAC := map[string][]AddressConflict{}
	for _, c := range all {
		if !c.HasEnded {
			conflictsByMAC[c.MAC] = append(conflictsByMAC[c.MAC], c)
		}
	}
	for _, mac := range slices.Sorted(maps.Keys(conflictsByMAC)) {
		groups = append(groups, conflictsByMAC[mac])
	}
	return groups
}

// describeConflicts words the conflicts of one host. director is set if the host is one.
func describeConflicts(ofHost []AddressConflict) (cause, remedy, director string) {
	var addrs []string
	var hostAddr string
	for _, c := range ofHost {
		addrs = append(addrs, c.Addr)
		director = cmp.Or(director, c.Director)
		hostAddr = cmp.Or(hostAddr, c.HostAddr)
	}
	slices.Sort(addrs)
	claimed, host := List(addrs, len(addrs)), ofHost[0].MAC
	if director != "" {
		return fmt.Sprintf("%s answers for %s with its own MAC %s", director, claimed, host), "remove the address from its interface", director
	}
	if hostAddr != "" {
		host = hostAddr + " at " + host
	}
	cause = fmt.Sprintf("%s claims %s but is not a director of this cluster", host, claimed)
	claimsVIP := slices.ContainsFunc(ofHost, func(c AddressConflict) bool { return !c.IsNextHop })
	if !claimsVIP {
		return cause, fmt.Sprintf("replace %s with a free address in share.next_hops and in the router's route", claimed), ""
	}
	// The advice for IPv4 includes that for IPv6.
	addr, _ := netip.ParseAddr(addrs[max(0, slices.IndexFunc(addrs, isIPv4))])
	return cause, AdviseRealServer(addr) + "; on any other host stop VRRP, or remove the address", ""
}

func isIPv4(text string) bool {
	addr, err := netip.ParseAddr(text)
	return err == nil && addr.Is4()
}

// AdviseRealServer says what a real server must do that answers for a virtual address on the LAN.
// Under direct routing it needs the address, so it must not simply remove it.
func AdviseRealServer(vip netip.Addr) string {
	if vip.Is6() {
		return "a real server must have the address on lo only"
	}
	return "a real server keeps the address on lo, and needs 'sysctl -w net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.arp_announce=2'"
}
