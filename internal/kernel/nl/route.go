package nl

import (
	"cmp"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// A Route is the kernel's decision for the packets to one address.
type Route struct {
	LinkIndex int
	// Source is the address that this machine's own packets would have.
	Source netip.Addr
	// Gateway is invalid if the address is on the link. The gateway of an IPv4 address may be an
	// IPv6 router.
	Gateway netip.Addr
	// IsLocal means that the address is this machine's.
	IsLocal bool
}

// FindRoute asks for the route to an address, like "ip route get". options may be nil.
func FindRoute(to netip.Addr, options *netlink.RouteGetOptions) (Route, error) {
	found, err := netlink.RouteGetWithOptions(to.AsSlice(), options)
	if err != nil || len(found) == 0 {
		return Route{}, cmp.Or[error](err, unix.ENETUNREACH)
	}
	r := &found[0]
	return Route{LinkIndex: r.LinkIndex, Source: AddrOf(r.Src), Gateway: GatewayOf(r), IsLocal: r.Type == unix.RTN_LOCAL}, nil
}

// FindRouteLinks returns the indexes of all interfaces by which packets to an address may leave. It
// returns none if there is no route.
func FindRouteLinks(h *netlink.Handle, to netip.Addr) (indexes []int) {
	found, _ := h.RouteGetWithOptions(to.AsSlice(), &netlink.RouteGetOptions{FIBMatch: true})
	for _, r := range found {
		if r.LinkIndex != 0 {
			indexes = append(indexes, r.LinkIndex)
		}
		for _, hop := range r.MultiPath {
			indexes = append(indexes, hop.LinkIndex)
		}
	}
	return indexes
}

// GatewayOf returns a route's gateway, which is invalid if the route has none.
func GatewayOf(r *netlink.Route) netip.Addr {
	if via, is := r.Via.(*netlink.Via); is {
		return AddrOf(via.Addr)
	}
	return AddrOf(r.Gw)
}

// AddrOf converts an address of the netlink library, which may give IPv4 in the mapped form.
func AddrOf(ip net.IP) netip.Addr {
	addr, _ := netip.AddrFromSlice(ip)
	return addr.Unmap()
}

// PrefixOf converts a network of the netlink library. It keeps the host's bits.
func PrefixOf(network *net.IPNet) netip.Prefix {
	bits, _ := network.Mask.Size()
	return netip.PrefixFrom(AddrOf(network.IP), bits)
}

// FamilyOf returns unix.AF_INET or unix.AF_INET6.
func FamilyOf(addr netip.Addr) int {
	if addr.Is4() {
		return unix.AF_INET
	}
	return unix.AF_INET6
}
