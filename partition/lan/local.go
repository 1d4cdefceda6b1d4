package lan

import (
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nl"
	"saru/internal/kernel/owncalls"
)

// ourAddrLabel marks the IPv4 addresses that we added to lo. IPv6 addresses cannot have a label,
// so before Linux 5.18 only the state file knows them.
const ourAddrLabel = "lo:saru"

// ourRouteProtocol marks our routes and addresses (proto in ip-route(8)). The number is unassigned in
// /etc/iproute2/rt_protos.
const ourRouteProtocol = 201

// vipsOnLo returns the virtual addresses that the LAN keeps on lo.
func (l *LAN) vipsOnLo() []netip.Prefix {
	if l.cfg.CallerMakesVIPsLocal {
		return nil
	}
	return l.VIPs()
}

// addVIPsToLo adds a LAN's single virtual addresses to lo, and its virtual networks as local
// routes. Those that the operator had already added are not recorded, so Close leaves them.
func (c *Changes) addVIPsToLo(l *LAN) error {
	lo, err := l.netlinkHandle.LinkByName("lo")
	if err != nil {
		return fmt.Errorf("lan: interface lo: %w", err)
	}
	have, err := l.netlinkDumpConn.Addrs(lo.Attrs().Index)
	if err != nil {
		return fmt.Errorf("lan: list addresses of lo: %w", err)
	}
	isOursByVIP := map[netip.Prefix]bool{}
	for _, a := range have {
		isOursByVIP[netip.PrefixFrom(a.Addr(), a.Addr().BitLen())] = a.Label == ourAddrLabel || a.Protocol == ourRouteProtocol
	}
	c.state.recordVIPsOnLo(slices.DeleteFunc(slices.Clone(l.vipsOnLo()), func(vip netip.Prefix) bool {
		isOurs, isOnLo := isOursByVIP[vip]
		return isOnLo && !isOurs
	}))
	scope := c.chooseLoScopeLocked(l)
	// One failure does not stop the other addresses.
	var errs []error
	for _, vip := range l.vipsOnLo() {
		if _, isOnLo := isOursByVIP[vip]; isOnLo {
			continue
		}
		if !vip.IsSingleIP() {
			err = l.netlinkHandle.RouteAdd(localRoute(lo, vip))
			if errors.Is(err, unix.EEXIST) {
				err = c.forgetRouteUnlessOurs(l.netlinkHandle, lo, vip)
			}
		} else {
			a := loAddrWithScope(vip, scope)
			a.LinkIndex = lo.Attrs().Index
			err = l.netlinkDumpConn.AddAddr(a, ourRouteProtocol)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("lan: add %v to lo: %w%s", vip, err, hintForFailedAddrAdd(vip)))
		}
	}
	return errors.Join(errs...)
}

// hintForFailedAddrAdd returns the likely cause when lo refuses a virtual address, as a suffix
// for the error.
func hintForFailedAddrAdd(vip netip.Prefix) string {
	if vip.Addr().Is4() {
		return ""
	}
	return "; is IPv6 switched off there?"
}

// forgetRouteUnlessOurs handles a local route that already exists. Unless the route has our
// protocol number, it is the operator's, and is removed from the state so that Close leaves
// it.
func (c *Changes) forgetRouteUnlessOurs(h *netlink.Handle, lo netlink.Link, vip netip.Prefix) error {
	have, err := nl.ListConsistently(func() ([]netlink.Route, error) {
		return h.RouteListFiltered(nl.FamilyOf(vip.Addr()), localRoute(lo, vip), netlink.RT_FILTER_TABLE|netlink.RT_FILTER_DST)
	})
	if err == nil && !slices.ContainsFunc(have, func(r netlink.Route) bool { return r.Protocol == ourRouteProtocol }) {
		c.state.forgetVIPOnLo(vip)
	}
	return err
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

// loAddr returns a virtual address in the form in which it is added to lo. An IPv6 address is
// marked deprecated, so that the kernel does not choose it as the source of this host's own
// connections (RFC 6724 section 5, rule 3). It also skips duplicate address detection, since
// all directors have it.
func loAddr(vip netip.Prefix) *netlink.Addr {
	if vip.Addr().Is4() {
		return &netlink.Addr{IPNet: ipNet(vip), Label: ourAddrLabel, Scope: unix.RT_SCOPE_UNIVERSE}
	}
	return &netlink.Addr{IPNet: ipNet(vip), Flags: unix.IFA_F_NODAD, ValidLft: math.MaxUint32, PreferedLft: 0}
}

// loAddrWithScope is loAddr with another scope for an IPv4 address.
func loAddrWithScope(vip netip.Prefix, scope int) *netlink.Addr {
	a := loAddr(vip)
	if vip.Addr().Is4() {
		a.Scope = scope
	}
	return a
}

// chooseLoScopeLocked returns the scope for a LAN's IPv4 addresses on lo. Scope host lets
// arp_ignore tell them from the machine's other addresses, and keeps an interface without an
// address from borrowing one as its source (inet_select_addr in net/ipv4/devinet.c). If the LAN's
// own interface is such a one, it has no other source that its neighbours can answer.
func (c *Changes) chooseLoScopeLocked(l *LAN) int {
	if slices.ContainsFunc(c.claimFilter.OwnSubnets(l.ifindex), isIPv4) {
		return unix.RT_SCOPE_HOST
	}
	return unix.RT_SCOPE_UNIVERSE
}

func isIPv4(p netip.Prefix) bool { return p.Addr().Is4() }

func (l *LAN) hasIPv4VIPOnLo() bool { return slices.ContainsFunc(l.vipsOnLo(), isIPv4) }

func localRoute(lo netlink.Link, vip netip.Prefix) *netlink.Route {
	return &netlink.Route{
		LinkIndex: lo.Attrs().Index, Dst: ipNet(vip), Type: unix.RTN_LOCAL, Table: unix.RT_TABLE_LOCAL,
		Scope: unix.RT_SCOPE_HOST, Protocol: ourRouteProtocol, Family: nl.FamilyOf(vip.Addr()),
	}
}

// removeUnneededVIPsFromLo removes the virtual addresses from lo that no open LAN needs, and
// returns them.
func (c *Changes) removeUnneededVIPsFromLo(h *netlink.Handle) (removed []string, err error) {
	if !slices.ContainsFunc(c.state.Local, func(vip netip.Prefix) bool { return !c.needsVIPOnLo(vip) }) {
		return nil, nil
	}
	lo, err := h.LinkByName("lo")
	if err != nil {
		return nil, fmt.Errorf("lan: interface lo: %w", err)
	}
	var errs []error
	for _, vip := range slices.Clone(c.state.Local) {
		if c.needsVIPOnLo(vip) {
			continue
		}
		if vip.IsSingleIP() {
			owncalls.PrepareAddrDeletion(h, vip.Addr())
			err = h.AddrDel(lo, loAddr(vip))
		} else {
			err = h.RouteDel(localRoute(lo, vip))
		}
		if err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) && !errors.Is(err, unix.ESRCH) {
			errs = append(errs, fmt.Errorf("lan: remove %v from lo: %w", vip, err))
			continue
		}
		c.state.forgetVIPOnLo(vip)
		removed = append(removed, fmt.Sprintf("%v on lo", vip))
	}
	return removed, errors.Join(errs...)
}

// listOurVIPsOnLo returns the addresses on lo that have our label, and the IPv6 addresses and
// local routes that have our protocol number.
func listOurVIPsOnLo(h *netlink.Handle) (vips []netip.Prefix, err error) {
	lo, err := h.LinkByName("lo")
	if err != nil {
		return nil, fmt.Errorf("lan: interface lo: %w", err)
	}
	addrs, err := nl.ListConsistently(func() ([]netlink.Addr, error) { return h.AddrList(lo, unix.AF_INET) })
	if err != nil {
		return nil, fmt.Errorf("lan: list addresses of lo: %w", err)
	}
	for _, a := range addrs {
		if a.Label == ourAddrLabel {
			vips = append(vips, nl.PrefixOf(a.IPNet))
		}
	}
	marked, err := nl.ListMarkedAddrs(ourRouteProtocol)
	if err != nil {
		return nil, fmt.Errorf("lan: list addresses: %w", err)
	}
	for _, a := range marked {
		if a.LinkIndex == lo.Attrs().Index && a.Prefix.Addr().Is6() {
			vips = append(vips, a.Prefix)
		}
	}
	ours := &netlink.Route{LinkIndex: lo.Attrs().Index, Table: unix.RT_TABLE_LOCAL, Protocol: ourRouteProtocol}
	routes, err := nl.ListConsistently(func() ([]netlink.Route, error) {
		return h.RouteListFiltered(netlink.FAMILY_ALL, ours, netlink.RT_FILTER_TABLE|netlink.RT_FILTER_OIF|netlink.RT_FILTER_PROTOCOL)
	})
	if err != nil {
		return nil, fmt.Errorf("lan: list routes of lo: %w", err)
	}
	for _, r := range routes {
		if r.Dst != nil {
			vips = append(vips, nl.PrefixOf(r.Dst))
		}
	}
	return vips, nil
}

// HostAddrs returns the addresses of this machine, without the virtual ones that
// a LAN has put on lo, now or before a crash.
func HostAddrs() (hosts []netip.Addr, err error) { return HostAddrsExceptOn() }

// HostAddrsExceptOn is HostAddrs without the addresses of some interfaces, which need not exist.
func HostAddrsExceptOn(devices ...string) (hosts []netip.Addr, err error) {
	isLeftOut := map[int]bool{}
	for _, name := range devices {
		if link, err := netlink.LinkByName(name); err == nil {
			isLeftOut[link.Attrs().Index] = true
		}
	}
	lo, err := netlink.LinkByName("lo")
	if err != nil {
		return nil, fmt.Errorf("lan: interface lo: %w", err)
	}
	all, err := nl.ListConsistently(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, unix.AF_UNSPEC) })
	if err != nil {
		return nil, fmt.Errorf("lan: list addresses: %w", err)
	}
	// loAddr gives these flags to our IPv6 addresses.
	const ourIPv6Flags = unix.IFA_F_NODAD | unix.IFA_F_DEPRECATED
	for _, a := range all {
		hasOurIPv6Flags := a.IP.To4() == nil && a.Flags&ourIPv6Flags == ourIPv6Flags
		virtual := a.LinkIndex == lo.Attrs().Index && (a.Label == ourAddrLabel || hasOurIPv6Flags)
		if !virtual && !isLeftOut[a.LinkIndex] {
			hosts = append(hosts, nl.PrefixOf(a.IPNet).Addr())
		}
	}
	return hosts, nil
}
