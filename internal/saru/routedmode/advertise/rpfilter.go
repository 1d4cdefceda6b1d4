package advertise

import (
	"fmt"
	"net/netip"
	"slices"

	links "github.com/vishvananda/netlink"

	"saru/internal/kernel/sysctl"
	"saru/internal/saru/fitness/addrloss"
)

// DescribeStrictFilter describes an interface that drops the packets of clients, or returns empty texts.
// They come from the routers, which are the BGP peers. A strict reverse path filter (RFC 3704) wants them
// to come by the default route, and exists only for IPv4.
func DescribeStrictFilter(vips []netip.Prefix, peers []netip.Addr) (impact, cause, remedy string) {
	i := slices.IndexFunc(vips, func(p netip.Prefix) bool { return p.Addr().Is4() })
	if i < 0 || len(peers) == 0 {
		return "", "", ""
	}
	toClients := listInterfacesToward(addrloss.RemoteClientOf(vips[i].Addr()))
	for _, peer := range peers {
		// The address of such a peer does not tell its interface.
		if peer.IsLinkLocalUnicast() || peer.IsLoopback() || toClients == nil {
			continue
		}
		for _, index := range listInterfacesToward(peer) {
			if slices.Contains(toClients, index) {
				continue
			}
			if link, err := links.LinkByIndex(index); err == nil && hasStrictFilter(link.Attrs().Name) {
				return "clients that come by " + link.Attrs().Name + " get no answer",
					"rp_filter is strict there, and the default route uses another interface",
					fmt.Sprintf("set the sysctl net/ipv4/conf/%s/rp_filter = 2", link.Attrs().Name)
			}
		}
	}
	return "", "", ""
}

// listInterfacesToward returns the interfaces of all next hops to an address. It is empty without a route.
func listInterfacesToward(to netip.Addr) (indexes []int) {
	routes, _ := links.RouteGetWithOptions(to.AsSlice(), &links.RouteGetOptions{FIBMatch: true})
	for _, r := range routes {
		indexes = append(indexes, r.LinkIndex)
		for _, hop := range r.MultiPath {
			indexes = append(indexes, hop.LinkIndex)
		}
	}
	return indexes
}

// hasStrictFilter follows the kernel, which takes the greater of two values.
func hasStrictFilter(device string) bool {
	own, _ := sysctl.Read("net/ipv4/conf/" + device + "/rp_filter")
	all, _ := sysctl.Read("net/ipv4/conf/all/rp_filter")
	return max(own, all) == "1"
}
