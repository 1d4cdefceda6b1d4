package ifcheck

import (
	"bytes"
	"context"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nl"
	"saru/partition/lan"
)

const (
	// lanFlags are the flags of an interface on a LAN. The loopback, dummy interfaces and tunnels
	// lack some of them.
	lanFlags = net.FlagUp | net.FlagBroadcast | net.FlagMulticast
	// answerTimeout is how long another interface of this machine may take to answer on the LAN.
	answerTimeout = 150 * time.Millisecond
)

// A Mismatch is a shared address that belongs to another interface.
type Mismatch struct {
	Addr netip.Addr
	// Network contains Addr, and is on OtherDevice.
	Network     netip.Prefix
	OtherDevice string
	// HasOwnNetwork means that the configured interface has a network of Addr's family.
	HasOwnNetwork bool
}

// A Checker checks one configured interface. It is not safe for concurrent use.
type Checker struct {
	Device string
	// onSameLAN has the names of the interfaces that were found on Device's LAN. They are not asked
	// again, so that a lost answer raises no alarm.
	onSameLAN []string
	// hostsOnLAN is the like for hosts in other subnets.
	hostsOnLAN []netip.Addr
}

// FindMismatch returns the first of vips for which the interface is wrong, or nil. It sends
// requests, and waits for answerTimeout, only if it suspects an address.
func (c *Checker) FindMismatch(ctx context.Context, vips []netip.Prefix) (*Mismatch, error) {
	ownNetworks, err := listNetworks(c.Device)
	if err != nil {
		return nil, err
	}
	outside := slices.DeleteFunc(slices.Clone(vips), func(v netip.Prefix) bool { return anyContains(ownNetworks, v.Addr()) })
	if len(outside) == 0 {
		return nil, nil
	}
	own, err := netlink.LinkByName(c.Device)
	if err != nil {
		return nil, err
	}
	addrs, err := nl.ListConsistently(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, unix.AF_UNSPEC) })
	if err != nil {
		return nil, err
	}
	// Asking for a tentative address would make its duplicate address detection fail. A virtual
	// address that other software has put on an interface shows no network.
	addrs = slices.DeleteFunc(addrs, func(a netlink.Addr) bool {
		return a.Flags&unix.IFA_F_TENTATIVE != 0 || !isNetwork(nl.PrefixOf(a.IPNet)) || anyContains(vips, nl.PrefixOf(a.IPNet).Addr())
	})
	for _, v := range outside {
		if m := c.findOnOtherLAN(ctx, own, addrs, v.Addr()); m != nil {
			m.HasOwnNetwork = slices.ContainsFunc(ownNetworks, func(n netip.Prefix) bool { return n.Addr().Is4() == m.Addr.Is4() })
			return m, nil
		}
	}
	return nil, nil
}

// findOnOtherLAN returns a network among addrs that contains vip, unless one on own's LAN does.
func (c *Checker) findOnOtherLAN(ctx context.Context, own netlink.Link, addrs []netlink.Addr, vip netip.Addr) (m *Mismatch) {
	var asked []int
	for _, a := range addrs {
		p := nl.PrefixOf(a.IPNet)
		if !p.Contains(vip) || slices.Contains(asked, a.LinkIndex) {
			continue
		}
		asked = append(asked, a.LinkIndex)
		other, err := netlink.LinkByIndex(a.LinkIndex)
		if err != nil || other.Attrs().Flags&lanFlags != lanFlags {
			continue
		}
		if lanIndexOf(other) == lanIndexOf(own) || c.hearsAnswerFrom(ctx, other.Attrs(), p.Addr()) {
			return nil
		}
		m = &Mismatch{Addr: vip, Network: p.Masked(), OtherDevice: other.Attrs().Name}
	}
	return m
}

// hearsAnswerFrom reports whether other answers a request for its address that is sent on c.Device.
func (c *Checker) hearsAnswerFrom(ctx context.Context, other *netlink.LinkAttrs, addr netip.Addr) bool {
	if slices.Contains(c.onSameLAN, other.Name) {
		return true
	}
	// An interface that cannot send gets no answer.
	found, _ := lan.Probe(ctx, c.Device, []netip.Addr{addr}, answerTimeout)
	if found[addr] == nil || !bytes.Equal(found[addr], other.HardwareAddr) {
		return false
	}
	c.onSameLAN = append(c.onSameLAN, other.Name)
	return true
}

// lanIndexOf returns the index of the interface by which l reaches its LAN.
func lanIndexOf(l netlink.Link) int {
	if a := l.Attrs(); (l.Type() == "macvlan" || l.Type() == "ipvlan") && a.NetNsID < 0 {
		return a.ParentIndex
	}
	return l.Attrs().Index
}

// listNetworks returns the networks of one interface, without listing the others.
func listNetworks(device string) (networks []netip.Prefix, err error) {
	conn, err := nl.Dial()
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	link, err := conn.Link(device)
	if err != nil {
		return nil, err
	}
	addrs, err := conn.Addrs(link.Index)
	for _, a := range addrs {
		if isNetwork(a.Prefix) {
			networks = append(networks, a.Prefix)
		}
	}
	return networks, err
}

func isNetwork(p netip.Prefix) bool { return p.Addr().IsGlobalUnicast() && !p.IsSingleIP() }

func anyContains(all []netip.Prefix, a netip.Addr) bool {
	return slices.ContainsFunc(all, func(p netip.Prefix) bool { return p.Contains(a) })
}
