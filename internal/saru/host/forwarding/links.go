package forwarding

import (
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"

	"saru/internal/kernel/nl"
)

// These are addresses that only a default route covers (RFC 5737, RFC 9637).
var remoteHosts = []netip.Addr{netip.MustParseAddr("203.0.113.255"), netip.MustParseAddr("3fff::1")}

// hostLinks names the interfaces that matter to forwarding, although no share may use them.
type hostLinks struct {
	// uplinks have a default route, so their hosts are no containers.
	uplinks []string
	// withIPv4 have an IPv4 address, so the real servers may call their hosts.
	withIPv4 []string
}

// findHostLinks leaves out what it cannot read. The next round of repairs asks again.
func findHostLinks() (links hostLinks) {
	var uplinks, withIPv4 []int
	for _, remote := range remoteHosts {
		uplinks = append(uplinks, nl.FindRouteLinks(new(netlink.Handle), remote)...)
	}
	addrs, _ := netlink.AddrList(nil, netlink.FAMILY_V4)
	for _, a := range addrs {
		withIPv4 = append(withIPv4, a.LinkIndex)
	}
	all, _ := net.Interfaces()
	for _, link := range all {
		if slices.Contains(uplinks, link.Index) {
			links.uplinks = append(links.uplinks, link.Name)
		}
		if slices.Contains(withIPv4, link.Index) && link.Flags&net.FlagLoopback == 0 {
			links.withIPv4 = append(links.withIPv4, link.Name)
		}
	}
	return links
}

// withLinks returns a Need that also covers the host's other interfaces.
func (n Need) withLinks(links hostLinks) Need {
	n.Interfaces = slices.Concat(n.Interfaces, links.uplinks)
	if len(n.ServerNetworks) > 0 && n.ServerNetworks[0].Addr().Is4() {
		n.Keys = slices.Clone(n.Keys)
		for _, device := range links.withIPv4 {
			n.Keys = append(n.Keys, keyIPv4(device))
		}
	}
	return n
}
