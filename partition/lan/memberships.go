package lan

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"saru/internal/desired"
	"saru/internal/sysctl"
)

// The sockets of a LAN hold memberships of the interface: the shared MAC, and the groups
// in which IPv6 addresses are solicited. The interface can lose them while the sockets
// stay open: the MAC by "bridge fdb del", the groups by an MTU below IPv6's minimum.

const joined = "joined"

func (l *LAN) membership(of fmt.Stringer) string { return fmt.Sprintf("%v on %s", of, l.cfg.Interface) }

// hosts6 returns the single virtual IPv6 addresses.
func (l *LAN) hosts6() (all []netip.Addr) {
	for _, v := range l.cfg.VIPs {
		if v.Addr().Is6() && v.IsSingleIP() {
			all = append(all, v.Addr())
		}
	}
	return all
}

// wantedMemberships also wants IPv6 enabled on the interface, which is left to the operator.
func (l *LAN) wantedMemberships() desired.State {
	want := desired.State{}
	if l.listsMAC {
		want[l.membership(l.cfg.MAC)] = joined
	}
	for _, a := range l.hosts6() {
		want[l.membership(solicitedNode(a))] = joined
	}
	if l.nd != nil {
		want[dotted(l.disable6())] = "0"
	}
	return want
}

func (l *LAN) disable6() string { return "net/ipv6/conf/" + l.cfg.Interface + "/disable_ipv6" }

// foundMemberships finds no fault while the link has one: Link reports the cause.
func (l *LAN) foundMemberships() (desired.State, error) {
	found := desired.State{}
	has, err := l.hasMAC()
	if has {
		found[l.membership(l.cfg.MAC)] = joined
	}
	if l.nd != nil {
		err = cmp.Or(err, l.findGroups(found))
	}
	if err != nil || len(desired.Differences(l.wantedMemberships(), found)) > 0 {
		if is, err := l.Link(); err != nil || is != LinkUp {
			return l.wantedMemberships(), err
		}
	}
	return found, err
}

func (l *LAN) findGroups(found desired.State) error {
	groups, err := l.lists.Groups6(l.ifindex)
	if err != nil {
		return fmt.Errorf("list the groups of %s: %w", l.cfg.Interface, err)
	}
	for _, g := range groups {
		found[l.membership(g)] = joined
	}
	found[dotted(l.disable6())], err = sysctl.Read(l.disable6())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// hasMAC reports whether the interface lists the shared MAC. With Own there is none.
func (l *LAN) hasMAC() (bool, error) {
	if l.cfg.Own {
		return false, nil
	}
	macs, err := l.lists.MACs(l.ifindex)
	if err != nil {
		return false, fmt.Errorf("list the MACs of %s: %w", l.cfg.Interface, err)
	}
	return slices.Contains(macs, l.mac), nil
}

// rejoin renews the memberships that the interface has lost. A socket must leave first,
// since it still counts itself a member.
func (l *LAN) rejoin() error {
	found, err := l.foundMemberships()
	if err != nil {
		return err
	}
	if l.listsMAC && found[l.membership(l.cfg.MAC)] != joined {
		if err := l.rejoinMAC(); err != nil {
			return fmt.Errorf("join %s: %w", l.membership(l.cfg.MAC), err)
		}
	}
	if slices.ContainsFunc(l.hosts6(), func(a netip.Addr) bool { return found[l.membership(solicitedNode(a))] != joined }) {
		if l.groups != nil {
			l.groups.Close()
		}
		l.groups, err = joinGroups(&net.Interface{Index: l.ifindex, Name: l.cfg.Interface}, l.hosts6())
	}
	return err
}

func (l *LAN) rejoinMAC() error {
	raw, err := l.arp.SyscallConn()
	if err != nil {
		return err
	}
	closed := raw.Control(func(fd uintptr) {
		err = cmp.Or(
			unix.SetsockoptPacketMreq(int(fd), unix.SOL_PACKET, unix.PACKET_DROP_MEMBERSHIP, macRequest(l.ifindex, l.mac)),
			unix.SetsockoptPacketMreq(int(fd), unix.SOL_PACKET, unix.PACKET_ADD_MEMBERSHIP, macRequest(l.ifindex, l.mac)))
	})
	return cmp.Or(closed, err)
}

func macRequest(ifindex int, mac [6]byte) *unix.PacketMreq {
	return &unix.PacketMreq{Ifindex: int32(ifindex), Type: unix.PACKET_MR_UNICAST, Alen: 6, Address: [8]byte(append(mac[:], 0, 0))}
}
