package lan

import (
	"fmt"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"saru/internal/base/limit"
	"saru/internal/kernel/nl"
)

// maxRouteQueries is about the number of routes that one comparison asks for. A query costs as
// much as dozens of addresses in a dump, and the comparison runs every second.
const maxRouteQueries = 64

// loIndex is the index of lo in every network namespace (LOOPBACK_IFINDEX).
const loIndex = 1

// findLocalVIPs returns those of vipsOnLo that the kernel routes to this host. In a long list, an
// address that lo has counts as routed, except for a part of the list that changes with each call.
func (l *LAN) findLocalVIPs() (local []netip.Prefix, err error) {
	vips := l.vipsOnLo()
	var isOnLo map[netip.Prefix]bool
	if len(vips) > maxRouteQueries {
		// After an error all addresses are asked for.
		addrs, _ := l.netlinkDumpConn.Addrs(loIndex)
		isOnLo = hostPrefixSet(slices.DeleteFunc(addrs, func(a nl.Addr) bool { return a.Flags&unix.IFA_F_TENTATIVE != 0 }))
	}
	part := int(l.routeQueryRound.Load()) % (1 + len(vips)/maxRouteQueries)
	for i, v := range vips {
		if isOnLo[v] && i/maxRouteQueries != part {
			local = append(local, v)
			continue
		}
		routes, err := l.netlinkHandle.RouteGet(v.Addr().AsSlice())
		if limit.IsResourceExhausted(err) {
			return nil, fmt.Errorf("ask for %v: %w", v, err)
		}
		if err == nil && len(routes) > 0 && routes[0].Type == unix.RTN_LOCAL {
			local = append(local, v)
		}
	}
	// The part stays while something is wrong, so that a missing route does not seem repaired.
	if len(local) == len(vips) {
		l.routeQueryRound.Add(1)
	}
	return local, nil
}

// listPossiblyStrayVIPs returns a short list of virtual addresses whole, and of a long one those
// that the interface lists.
func (l *LAN) listPossiblyStrayVIPs() []netip.Prefix {
	vips := l.VIPs()
	if len(vips) <= maxRouteQueries {
		return vips
	}
	addrs, err := l.netlinkDumpConn.Addrs(l.ifindex)
	if err != nil {
		return vips
	}
	isOnInterface := hostPrefixSet(addrs)
	return slices.DeleteFunc(slices.Clone(vips), func(v netip.Prefix) bool { return !isOnInterface[v] })
}

func hostPrefixSet(addrs []nl.Addr) map[netip.Prefix]bool {
	set := make(map[netip.Prefix]bool, len(addrs))
	for _, a := range addrs {
		set[netip.PrefixFrom(a.Addr(), a.Addr().BitLen())] = true
	}
	return set
}
