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
	"saru/internal/kernel/sock"
	"saru/internal/kernel/sysctl"
)

// A LAN's sockets hold two kinds of membership for the interface: the shared MAC, and the
// solicited-node groups of the IPv6 addresses. The interface can lose them while the sockets
// stay open. "bridge fdb del" removes the MAC, and an MTU below IPv6's minimum removes the
// groups.

const stateMembershipJoined = "joined"

func (l *LAN) membershipKey(of fmt.Stringer) string {
	return fmt.Sprintf("%v on %s", of, l.cfg.Interface)
}

// singleIPv6VIPs returns the single virtual IPv6 addresses.
func (l *LAN) singleIPv6VIPs() []netip.Addr { return singleIPv6Addrs(l.VIPs()) }

func singleIPv6Addrs(vips []netip.Prefix) (all []netip.Addr) {
	for _, v := range vips {
		if v.Addr().Is6() && v.IsSingleIP() {
			all = append(all, v.Addr())
		}
	}
	return all
}

// wantedMemberships returns the memberships that the interface should have: the shared MAC,
// and the IPv6 multicast groups. The result also requires that IPv6 is enabled on the
// interface, which only the operator can repair.
func (l *LAN) wantedMemberships() desired.State {
	want := desired.State{}
	if l.driverListsSharedMAC {
		want[l.membershipKey(l.cfg.MAC)] = stateMembershipJoined
	}
	for _, a := range l.singleIPv6VIPs() {
		want[l.membershipKey(sock.SolicitedNodeGroup(a))] = stateMembershipJoined
	}
	if l.hasIPv6VIP() {
		want[dottedSysctlName(l.disableIPv6Sysctl())] = "0"
	}
	return want
}

func (l *LAN) disableIPv6Sysctl() string { return "net/ipv6/conf/" + l.cfg.Interface + "/disable_ipv6" }

// readMemberships returns which of the shared MAC and the multicast groups the interface has
// joined. While the link is not up it returns wantedMemberships instead, because Link already
// reports the cause.
func (l *LAN) readMemberships() (desired.State, error) {
	found := desired.State{}
	has, err := l.hasSharedMAC()
	if has {
		found[l.membershipKey(l.cfg.MAC)] = stateMembershipJoined
	}
	if l.hasIPv6VIP() {
		err = cmp.Or(err, l.addJoinedGroupsTo(found))
	}
	if err != nil || len(desired.Differences(l.wantedMemberships(), found)) > 0 {
		if is, err := l.Link(); err != nil || is != LinkUp {
			return l.wantedMemberships(), err
		}
	}
	return found, err
}

func (l *LAN) addJoinedGroupsTo(found desired.State) error {
	groups, err := l.netlinkDumpConn.IPv6MulticastGroups(l.ifindex)
	if err != nil {
		return fmt.Errorf("list the groups of %s: %w", l.cfg.Interface, err)
	}
	for _, g := range groups {
		found[l.membershipKey(g)] = stateMembershipJoined
	}
	found[dottedSysctlName(l.disableIPv6Sysctl())], err = sysctl.Read(l.disableIPv6Sysctl())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// hasSharedMAC reports whether the interface lists the shared MAC. With Config.Own there is no
// shared MAC.
func (l *LAN) hasSharedMAC() (bool, error) {
	if l.cfg.Own {
		return false, nil
	}
	macs, err := l.netlinkDumpConn.ExtraMACs(l.ifindex)
	if err != nil {
		return false, fmt.Errorf("list the MACs of %s: %w", l.cfg.Interface, err)
	}
	return slices.Contains(macs, l.vipMAC()), nil
}

// rejoinMACAndGroups renews the memberships that the interface has lost. The socket must drop
// a membership first, because the kernel still counts the socket as a member.
func (l *LAN) rejoinMACAndGroups() error {
	found, err := l.readMemberships()
	if err != nil {
		return err
	}
	if l.driverListsSharedMAC && found[l.membershipKey(l.cfg.MAC)] != stateMembershipJoined {
		if err := l.rejoinSharedMAC(); err != nil {
			return fmt.Errorf("join %s: %w", l.membershipKey(l.cfg.MAC), err)
		}
	}
	if slices.ContainsFunc(l.singleIPv6VIPs(), func(a netip.Addr) bool {
		return found[l.membershipKey(sock.SolicitedNodeGroup(a))] != stateMembershipJoined
	}) {
		_ = l.multicastSocket.close() // Nothing was written.
		l.multicastSocket, err = joinSolicitedNodeGroups(&net.Interface{Index: l.ifindex, Name: l.cfg.Interface}, l.singleIPv6VIPs())
	}
	return err
}

func (l *LAN) rejoinSharedMAC() error {
	raw, err := l.arpSocket.SyscallConn()
	if err != nil {
		return err
	}
	closed := raw.Control(func(fd uintptr) {
		err = cmp.Or(
			unix.SetsockoptPacketMreq(int(fd), unix.SOL_PACKET, unix.PACKET_DROP_MEMBERSHIP, sock.MACMembership(l.ifindex, l.cfg.MAC)),
			unix.SetsockoptPacketMreq(int(fd), unix.SOL_PACKET, unix.PACKET_ADD_MEMBERSHIP, sock.MACMembership(l.ifindex, l.cfg.MAC)))
	})
	return cmp.Or(closed, err)
}
