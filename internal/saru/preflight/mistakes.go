package preflight

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/nl"
	"saru/internal/saru/foreign"
	"saru/internal/saru/settings"
	"saru/internal/saru/transport"
)

// This file finds two mistakes with which saru starts, and serves nobody. The operator may know
// better, so 'saru check' only warns, and 'saru init' can be told to go on.

// A localNetwork is the network of one of this machine's addresses.
type localNetwork struct {
	netip.Prefix
	device string
}

// DescribeWrongInterface returns the cause and the remedy if a shared address lies in the network
// of another interface than the configured one, and otherwise "". An address in no local network is
// routed, and may arrive anywhere.
func DescribeWrongInterface(s *settings.Share) string {
	for _, p := range addressesByLAN(s) {
		networks := listLocalNetworks(p)
		for _, vip := range p.vips {
			if n, wrong := findNetworkElsewhere(networks, vip.Addr(), p.device); wrong {
				return fmt.Sprintf("%v is in the network %v of %s, so its packets do not arrive on %s; name %[3]s as the interface",
					vip.Addr(), n.Masked(), n.device, p.device)
			}
		}
	}
	return ""
}

// findNetworkElsewhere returns a network that contains addr, unless device has one.
func findNetworkElsewhere(networks []localNetwork, addr netip.Addr, device string) (other localNetwork, found bool) {
	for _, n := range networks {
		if !n.Contains(addr) {
			continue
		}
		if n.device == device {
			return localNetwork{}, false
		}
		other, found = n, true
	}
	return other, found
}

// listLocalNetworks returns the networks of the interfaces that have neighbours. A macvlan is on
// its parent's LAN, so the two count as one interface. An error gives no networks: other checks
// report a missing interface.
func listLocalNetworks(p lanAddresses) (all []localNetwork) {
	own, err := netlink.LinkByName(p.device)
	if err != nil {
		return nil
	}
	addrs, _ := nl.ListConsistently(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, unix.AF_UNSPEC) })
	for _, a := range addrs {
		l, err := netlink.LinkByIndex(a.LinkIndex)
		if err != nil || l.Attrs().RawFlags&(unix.IFF_LOOPBACK|unix.IFF_NOARP) != 0 {
			continue
		}
		ip, _ := netip.AddrFromSlice(a.IP)
		bits, _ := a.Mask.Size()
		n := localNetwork{netip.PrefixFrom(ip.Unmap(), bits), l.Attrs().Name}
		if lanIndexOf(l) == lanIndexOf(own) {
			n.device = p.device
		}
		// A virtual address that the old software has put on another interface shows no network.
		isShared := slices.ContainsFunc(p.vips, func(v netip.Prefix) bool { return v.Contains(n.Addr()) })
		if !isShared || n.device == p.device {
			all = append(all, n)
		}
	}
	return all
}

// lanIndexOf returns the index of the interface by which l reaches its LAN.
func lanIndexOf(l netlink.Link) int {
	if a := l.Attrs(); (l.Type() == "macvlan" || l.Type() == "ipvlan") && a.NetNsID < 0 {
		return a.ParentIndex
	}
	return l.Attrs().Index
}

// foreignFrameWait is how long DescribeWrongKey listens for heartbeats. Several arrive in that time,
// unless the lease is many seconds long.
const foreignFrameWait = 600 * time.Millisecond

// DescribeWrongKey returns the cause and the remedy if directors of the share run, and none has
// this director's key and cluster.name. Otherwise it returns "".
func DescribeWrongKey(ctx context.Context, s *settings.Share) string {
	const takeFiles = "if that director serves, take its files by running there: saru init --export | ssh %v saru init --import"
	found, hasOwnPeer := foreign.FindDirectors(ctx, s, nil, nil)
	switch {
	case hasOwnPeer:
		return ""
	case len(found) > 0:
		return fmt.Sprintf("%s; "+takeFiles, foreign.Describe(found[:1]), s.BindAddr.Addr())
	case hearsOnlyForeignFrames(s):
		return fmt.Sprintf("a director with another key sends heartbeats to the shared MAC %v; "+takeFiles, s.SharedMAC, s.BindAddr.Addr())
	}
	return ""
}

// hearsOnlyForeignFrames finds a director whose gossip port a firewall hides. It listens only in
// mode flood: the other modes send heartbeats as broadcasts, as any cluster on the LAN may.
func hearsOnlyForeignFrames(s *settings.Share) bool {
	ifi, err := net.InterfaceByName(s.Interface)
	if err != nil || len(s.VIPs) == 0 || s.Mode.UsesOwnMAC() {
		return false
	}
	frames, err := transport.OpenFrameConn(ifi, s.MAC, s.Keys, transport.HeartbeatKeyPurpose)
	if err != nil {
		// The test of flooding reports the error.
		return false
	}
	defer frames.Close()
	frames.SkipsFramesToOwnMAC = true
	time.Sleep(foreignFrameWait)
	hearsOwnKey := false
	return frames.ReadWaitingFrames(func([]byte) { hearsOwnKey = true }) > 0 && !hearsOwnKey
}
