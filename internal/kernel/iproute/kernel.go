package iproute

import (
	"errors"
	"math"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nl"
	"saru/internal/kernel/owncalls"
	"saru/internal/kernel/sysctl"
)

// Protocol marks all that this package adds (proto in ip-route(8)). For routes and rules the kernel
// compares it at a deletion, so an equal route or rule of the operator's is never deleted. The
// number is unassigned in /etc/iproute2/rt_protos.
const Protocol = 202

// An Entry is an Address with a Device, a Route, or a Rule with a Priority.
type Entry interface {
	// Add adds the entry to the kernel. The error is unix.EEXIST if it is there already.
	Add(h *netlink.Handle) error
	// Delete removes the entry from the kernel. It is no error if it is not there.
	Delete(h *netlink.Handle) error
	// String returns a text that parses to the same entry.
	String() string
}

// Add implements Entry. An IPv6 address skips duplicate address detection, which would keep it
// unusable for a second.
func (a Address) Add(*netlink.Handle) error {
	addr, err := a.toNetlink()
	if err != nil {
		return err
	}
	conn, err := nl.Dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	return conn.AddAddr(addr, Protocol)
}

// ListAddedAddresses returns the addresses that any process has added with this package, with the
// fields that Delete needs. It finds none before Linux 5.18.
func ListAddedAddresses() (all []Address, err error) {
	marked, err := nl.ListMarkedAddrs(Protocol)
	for _, m := range marked {
		// An interface that is gone by now has no addresses.
		if link, err := netlink.LinkByIndex(m.LinkIndex); err == nil {
			all = append(all, Address{Prefix: m.Prefix, Peer: m.Peer, Device: link.Attrs().Name})
		}
	}
	return all, err
}

// Delete implements Entry. It leaves the interface's other addresses in that network alone.
func (a Address) Delete(h *netlink.Handle) error {
	addr, err := a.toNetlink()
	if err != nil {
		return ignoreAbsence(err)
	}
	owncalls.PrepareAddrDeletion(h, a.Prefix.Addr())
	// With the first IPv4 address of a network the kernel deletes all others, unless this
	// sysctl is set (__inet_del_ifa in net/ipv4/devinet.c).
	key := "net/ipv4/conf/" + a.Device + "/promote_secondaries"
	if old := sysctl.Value(key); old == "0" && a.Prefix.Addr().Is4() && !a.Prefix.IsSingleIP() {
		if err := sysctl.Write(key, "1"); err != nil {
			return err
		}
		return errors.Join(ignoreAbsence(h.AddrDel(nil, addr)), sysctl.Write(key, old))
	}
	return ignoreAbsence(h.AddrDel(nil, addr))
}

func (a Address) toNetlink() (*netlink.Addr, error) {
	index, err := indexOf(a.Device)
	// Without a zero address the library would make up a broadcast address.
	addr := &netlink.Addr{IPNet: toIPNet(a.Prefix), LinkIndex: index, Label: a.Label, Scope: int(a.Scope), Peer: toIPNet(a.Peer), Broadcast: net.IPv4zero}
	if a.Broadcast.IsValid() {
		addr.Broadcast = a.Broadcast.AsSlice()
	}
	if a.Prefix.Addr().Is6() {
		addr.Flags |= unix.IFA_F_NODAD
	}
	if a.HasNoPrefixRoute {
		addr.Flags |= unix.IFA_F_NOPREFIXROUTE
	}
	if a.IsDeprecated {
		addr.ValidLft, addr.PreferedLft = math.MaxUint32, 0
	}
	return addr, err
}

// Add implements Entry. As with keepalived and 'ip route prepend', the route goes before others
// to the same destination, which count again when it is deleted.
//
// BUG(ipv6): An IPv6 route does not go before an existing route with the same metric. The operator has
// to give it a lower metric.
func (rt Route) Add(h *netlink.Handle) error {
	route, err := rt.toNetlink()
	if err != nil {
		return err
	}
	// This is the library's only call with NLM_F_CREATE alone.
	return h.RouteAddEcmp(route)
}

// Delete implements Entry.
func (rt Route) Delete(h *netlink.Handle) error {
	route, err := rt.toNetlink()
	if err == nil {
		err = h.RouteDel(route)
	}
	return ignoreAbsence(err)
}

func (rt Route) toNetlink() (*netlink.Route, error) {
	route := &netlink.Route{
		Type: int(rt.Type), Dst: toIPNet(rt.Destination), Src: rt.Source.AsSlice(), Protocol: Protocol,
		Table: int(rt.Table), Priority: int(rt.Metric), Scope: netlink.Scope(rt.Scope), Tos: int(rt.TOS),
		MTU: int(rt.MTU), AdvMSS: int(rt.AdvMSS), InitCwnd: int(rt.InitCwnd), InitRwnd: int(rt.InitRwnd),
	}
	for _, hop := range rt.NextHops {
		index, err := indexOf(hop.Device)
		if err != nil {
			return nil, err
		}
		// The kernel counts a weight from 0.
		info := &netlink.NexthopInfo{LinkIndex: index, Gw: hop.Gateway.AsSlice(), Hops: int(max(hop.Weight, 1) - 1)}
		if hop.IsOnLink {
			info.Flags = unix.RTNH_F_ONLINK
		}
		if len(rt.NextHops) == 1 {
			route.LinkIndex = info.LinkIndex
			route.Gw = info.Gw
			route.Flags = info.Flags
		} else {
			route.MultiPath = append(route.MultiPath, info)
		}
	}
	return route, nil
}

// Add implements Entry. The kernel finds an equal rule only by its priority.
func (rule Rule) Add(h *netlink.Handle) error { return h.RuleAdd(rule.toNetlink()) }

// Delete implements Entry.
func (rule Rule) Delete(h *netlink.Handle) error { return ignoreAbsence(h.RuleDel(rule.toNetlink())) }

func (rule Rule) toNetlink() *netlink.Rule {
	r := netlink.NewRule()
	r.Family = unix.AF_INET
	r.Protocol = Protocol
	r.Priority = int(rule.Priority)
	r.Src = toIPNet(rule.From)
	r.Dst = toIPNet(rule.To)
	r.IifName = rule.InputDevice
	r.OifName = rule.OutputDevice
	r.Invert = rule.IsInverted
	r.Type = rule.Action
	r.Table = int(rule.Table)
	if rule.IsIPv6 {
		r.Family = unix.AF_INET6
	}
	if rule.MarkMask != 0 {
		r.Mark, r.Mask = rule.Mark, &rule.MarkMask
	}
	return r
}

// DeleteKeepalivedCopy removes a route or rule that keepalived has added, and that equals e. It does
// nothing for an address, which cannot exist twice.
func DeleteKeepalivedCopy(h *netlink.Handle, e Entry) error {
	// keepalived 2.0 has this number, from before the kernel assigned one.
	const olderProtocol = 112
	return errors.Join(deleteCopy(h, e, unix.RTPROT_KEEPALIVED), deleteCopy(h, e, olderProtocol))
}

func deleteCopy(h *netlink.Handle, e Entry, protocol uint8) error {
	switch e := e.(type) {
	case Route:
		route, err := e.toNetlink()
		if err != nil {
			return ignoreAbsence(err)
		}
		route.Protocol = netlink.RouteProtocol(protocol)
		// This scope matches any, and keepalived has other defaults than ip-route(8).
		route.Scope = netlink.SCOPE_NOWHERE
		return ignoreAbsence(h.RouteDel(route))
	case Rule:
		rule := e.toNetlink()
		rule.Protocol = protocol
		// keepalived may have chosen the priority itself, so any matches.
		rule.Priority = -1
		return ignoreAbsence(h.RuleDel(rule))
	}
	return nil
}

// indexOf returns the index of an interface, or 0 for no interface.
func indexOf(device string) (int, error) {
	if device == "" {
		return 0, nil
	}
	ifi, err := nl.InterfaceByName(device)
	if err != nil {
		return 0, err
	}
	return ifi.Index, nil
}

// ignoreAbsence returns nil if err says that an entry or its interface does not exist.
func ignoreAbsence(err error) error {
	if errors.As(err, &netlink.LinkNotFoundError{}) {
		return nil
	}
	for _, absent := range []error{unix.EADDRNOTAVAIL, unix.ESRCH, unix.ENOENT, unix.ENODEV, unix.ENXIO} {
		if errors.Is(err, absent) {
			return nil
		}
	}
	return err
}

func toIPNet(p netip.Prefix) *net.IPNet {
	if !p.IsValid() {
		return nil
	}
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}
