package owncalls

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nl"
)

// RouteProtocol marks the routes. The number is unassigned in /etc/iproute2/rt_protos.
const RouteProtocol = 204

// A Route gives the calls of a local address a source.
//
// BUG(nat): The source depends on the address, and not on the service. Where NAT and direct routing
// are mixed, a call to a service with direct routing comes from the director's address on the NAT
// network, and fails if the real server cannot reach that address.
type Route struct {
	// LinkIndex is the interface that has the called address. For IPv4 it can instead be the one on
	// which the answers arrive, which then pass a strict reverse path filter.
	LinkIndex int
	Source    netip.Addr
}

// Routes maintains local routes in the network namespace in which it was opened. It is not safe
// for concurrent use.
//
// An IPv4 route goes before the kernel's own. For IPv6 the kernel's route has the metric 0, which
// no other can get (inet6_rtm_newroute in net/ipv6/route.c), so it is deleted. Our route then has to
// stay as long as the address does.
type Routes struct {
	routing *netlink.Handle
	dumps   *nl.Conn
	added   map[netip.Addr]Route
}

// OpenRoutes adopts the routes that an earlier process left, and changes nothing.
func OpenRoutes() (_ *Routes, err error) {
	r := &Routes{added: map[netip.Addr]Route{}}
	if r.dumps, err = nl.Dial(); err != nil {
		return nil, err
	}
	if r.routing, err = netlink.NewHandle(unix.NETLINK_ROUTE); err != nil {
		return nil, errors.Join(err, r.dumps.Close())
	}
	ours := &netlink.Route{Table: unix.RT_TABLE_LOCAL, Protocol: RouteProtocol}
	leftovers, err := nl.ListConsistently(func() ([]netlink.Route, error) {
		return r.routing.RouteListFiltered(netlink.FAMILY_ALL, ours, netlink.RT_FILTER_TABLE|netlink.RT_FILTER_PROTOCOL)
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("list the local routes: %w", err), r.Close())
	}
	for _, route := range leftovers {
		if route.Dst != nil {
			r.added[nl.AddrOf(route.Dst.IP)] = Route{route.LinkIndex, nl.AddrOf(route.Src)}
		}
	}
	return r, nil
}

// Close closes the sockets. It leaves the routes; Set removes those.
func (r *Routes) Close() error {
	r.routing.Close()
	return r.dumps.Close()
}

// Set replaces the routes, and returns the first error. A route keeps its address local, so call
// Set whenever an address has gone. Name only those IPv6 addresses that you will delete.
func (r *Routes) Set(want map[netip.Addr]Route) (err error) {
	for vip, route := range r.added {
		if want[vip] != route {
			err = cmp.Or(err, r.removeRoute(vip, route))
		}
	}
	for vip, route := range want {
		if addErr := r.addRoute(vip, route); addErr != nil {
			err = cmp.Or(err, fmt.Errorf("add a local route to %v: %w", vip, addErr))
		}
	}
	return err
}

func (r *Routes) removeRoute(vip netip.Addr, route Route) error {
	if vip.Is6() {
		addrs, err := r.dumps.Addrs(route.LinkIndex)
		if err != nil && !isAbsent(err) {
			return fmt.Errorf("look for %v: %w", vip, err)
		}
		if slices.ContainsFunc(addrs, func(a nl.Addr) bool { return a.Addr() == vip }) {
			return nil
		}
	}
	if err := r.routing.RouteDel(describeRoute(vip, route.LinkIndex, RouteProtocol)); err != nil && !isAbsent(err) {
		return fmt.Errorf("remove the local route to %v: %w", vip, err)
	}
	delete(r.added, vip)
	return nil
}

// PrepareAddrDeletion removes the route of an IPv4 address. While that route keeps the address local,
// the kernel leaves the routes that have it as their source (fib_del_ifaddr in net/ipv4/fib_frontend.c).
func PrepareAddrDeletion(h *netlink.Handle, vip netip.Addr) {
	const anyLink = 0
	if vip.Is4() {
		// Many addresses have no such route. Routes.Set retries after other failures, and reports them.
		_ = h.RouteDel(describeRoute(vip, anyLink, RouteProtocol))
	}
}

func (r *Routes) addRoute(vip netip.Addr, route Route) error {
	if !r.needsRoute(vip, route) {
		return nil
	}
	ours := describeRoute(vip, route.LinkIndex, RouteProtocol)
	ours.Src = route.Source.AsSlice()
	add := r.routing.RouteReplace
	if vip.Is4() {
		// This is 'ip route prepend'.
		add = r.routing.RouteAddEcmp
	}
	if err := add(ours); err != nil && !errors.Is(err, unix.EEXIST) {
		return err
	}
	r.added[vip] = route
	if vip.Is4() {
		return nil
	}
	if err := r.routing.RouteDel(describeRoute(vip, route.LinkIndex, unix.RTPROT_KERNEL)); !isAbsent(err) {
		return err
	}
	return nil
}

// needsRoute reports whether our route is missing or outdated. An operator's own route stays in
// force, and so does the kernel's for a secondary address, whose source is the primary one.
func (r *Routes) needsRoute(vip netip.Addr, route Route) bool {
	found, err := r.routing.RouteGetWithOptions(vip.AsSlice(), &netlink.RouteGetOptions{FIBMatch: true})
	if err != nil || len(found) == 0 || found[0].Type != unix.RTN_LOCAL {
		// Unless our route was deleted, the address is in a VRF or not usable yet.
		_, wasAdded := r.added[vip]
		return wasAdded
	}
	source := nl.AddrOf(found[0].Src)
	switch found[0].Protocol {
	case RouteProtocol:
		return source != route.Source
	case unix.RTPROT_KERNEL:
		return vip.Is6() || source == vip
	}
	return false
}

func describeRoute(vip netip.Addr, linkIndex int, protocol netlink.RouteProtocol) *netlink.Route {
	return &netlink.Route{
		LinkIndex: linkIndex, Dst: netlink.NewIPNet(vip.AsSlice()), Protocol: protocol,
		Type: unix.RTN_LOCAL, Table: unix.RT_TABLE_LOCAL, Scope: unix.RT_SCOPE_HOST,
	}
}

func isAbsent(err error) bool { return errors.Is(err, unix.ESRCH) || errors.Is(err, unix.ENODEV) }
