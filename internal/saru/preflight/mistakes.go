package preflight

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"saru/internal/daemon/control"
	"saru/internal/kernel/sysctl"
	"saru/internal/saru/api"
	"saru/internal/saru/host/ifcheck"
	"saru/internal/saru/lease/foreign"
	"saru/internal/saru/lease/transport"
	"saru/internal/saru/settings"
	"saru/partition/lan"
)

// This file finds mistakes with which saru starts, and serves nobody. The operator may know
// better, so 'saru check' only warns, and 'saru init' can be told to go on.

// DescribeWrongInterface returns the cause and the remedy for the first address of the shares that
// belongs to another interface than the configured one, or "" if there is none.
// It passes over the addresses that a share among accepted has on the same interface.
func DescribeWrongInterface(ctx context.Context, shares []*settings.Share, accepted ...*settings.Share) string {
	type placement struct {
		device string
		vip    netip.Prefix
	}
	isAccepted := map[placement]bool{}
	for _, share := range accepted {
		for _, p := range addressesByLAN(share) {
			for _, vip := range p.vips {
				isAccepted[placement{p.device, vip}] = true
			}
		}
	}
	for _, s := range shares {
		for _, p := range addressesByLAN(s) {
			vips := slices.DeleteFunc(slices.Clone(p.vips), func(vip netip.Prefix) bool { return isAccepted[placement{p.device, vip}] })
			checker := ifcheck.Checker{Device: p.device}
			// Other checks report a missing interface.
			if m, _ := checker.FindMismatch(ctx, vips); m != nil {
				return fmt.Sprintf("%v is in the network %v of %s, so its packets do not arrive on %s; name %[3]s as the interface",
					m.Addr, m.Network, m.OtherDevice, p.device)
			}
		}
	}
	return ""
}

// describeDirectorsBehindRouter returns the cause and the remedy if the share needs one LAN, and a
// node of cluster.join is not on it. Otherwise it returns "".
func describeDirectorsBehindRouter(ctx context.Context, s *settings.Share) string {
	if !s.HasAddresses() || !s.Mode.NeedsOneLAN() {
		return ""
	}
	var listed []netip.Addr
	for _, at := range s.JoinAddrs {
		listed = append(listed, at.Addr())
	}
	checker := ifcheck.Checker{Device: s.Interface}
	// Other checks report a missing interface.
	found, _ := checker.FindHostsBehindRouter(ctx, listed)
	if len(found) == 0 {
		return ""
	}
	behind := addressList(found)
	return fmt.Sprintf("%v %s behind a router on %s, and mode %s needs all directors on one LAN; only a witness may be there, or else %s",
		behind, behind.choose("is", "are"), s.Interface, s.Mode, settings.AdviceForSeveralSubnets)
}

// describePathMTURisk returns the cause and the remedy if ICMP errors about the director's own
// connections can reach another director, and otherwise "". With IPVS every director knows the
// connection, and a floating address leads to one director only.
func describePathMTURisk(s *settings.Share) string {
	isSplitByRouters := s.HasRoutes() || len(s.NextHops) > 0
	if !isSplitByRouters || s.UsesIPVS || s.ElectsOwner() || sysctl.Value("net/ipv4/tcp_mtu_probing") != "0" {
		return ""
	}
	return "large answers can hang on a path with a smaller MTU, because the routers may send its ICMP errors to another director; " +
		"run 'sysctl net.ipv4.tcp_mtu_probing=1', which covers IPv6 too, and keep it in /etc/sysctl.d; a server's container needs it as well"
}

// foreignFrameWait is how long SurveyKeys listens for heartbeats. Several arrive in that time,
// unless the lease is many seconds long.
const foreignFrameWait = 600 * time.Millisecond

// A KeySurvey says with which key the other directors of a share run.
type KeySurvey struct {
	// WrongKeyCause is set if directors run, and none has this director's key and cluster.name.
	WrongKeyCause string
	// HasOwnPeer means that another director runs with this director's key and cluster.name.
	HasOwnPeer bool
	// IsServing means that this director's saru serves with that key and name.
	// It is set only together with WrongKeyCause.
	IsServing bool

	// isRunning means that this director's saru answers, and hasClients that it serves with any key.
	// They are set only together with WrongKeyCause.
	isRunning, hasClients bool
	ownAddr               netip.Addr
}

// SurveyKeys asks the other directors of the share. If none fits, it also asks this director's saru.
func SurveyKeys(ctx context.Context, s *settings.Share) KeySurvey {
	found, hasOwnPeer := foreign.FindDirectors(ctx, s, s.JoinAddrs, nil, nil)
	if len(found) > 0 && DescribeTakenPort(s) != "" {
		// The program that has the port here is likely to be the one that has answered there.
		found = slices.DeleteFunc(found, func(d foreign.Director) bool { return d.Difference == foreign.OtherClusterName })
	}
	k := KeySurvey{HasOwnPeer: hasOwnPeer, ownAddr: s.BindAddr.Addr()}
	switch {
	case hasOwnPeer:
		return k
	case len(found) > 0:
		k.WrongKeyCause = foreign.Describe(found[:1])
		if doubt := found[0].DescribeDoubt(); doubt != "" {
			k.WrongKeyCause += " (" + doubt + ")"
		}
	case hearsOnlyForeignFrames(ctx, s):
		k.WrongKeyCause = "a director with another key sends heartbeats on " + s.Interface
	default:
		return k
	}
	// A saru that does not answer counts as stopped.
	if st, err := (api.Client{LocalDaemon: control.NewClient(s.File.Control.Socket)}).Status(ctx, ""); err == nil {
		k.isRunning = true
		k.hasClients = st.State == "ready" || st.Share.OpenBuckets > 0
		k.IsServing = k.hasClients && hasKeyAndName(st, s)
	}
	return k
}

// hasKeyAndName reports whether st is that of a director with the key and cluster.name of s.
func hasKeyAndName(st *api.Status, s *settings.Share) bool {
	// Releases before 0.3 do not report their keys.
	hasSameKey := st.Keys == nil || slices.Contains(s.Keys.Fingerprints().Opens, st.Keys.Seals)
	return hasSameKey && st.Cluster == s.ClusterName
}

// DescribeWrongKey returns the cause and the remedy, or "" if there is no WrongKeyCause. The remedy
// starts the daemons if wantsStart is set, or if saru runs now.
func (k KeySurvey) DescribeWrongKey(wantsStart bool) string {
	if k.WrongKeyCause == "" {
		return ""
	}
	// A reboot may start the daemons before the operator gets to the command, and running daemons
	// take no other cluster's key or name.
	const copyFiles = "saru init --export | ssh %v 'systemctl stop saru.target; saru init %s'"
	if k.IsServing {
		// That proves nothing: a stray director takes all clients while the right one reboots.
		const choose = "%s; this director serves; decide whose files are right. OTHER is the director with the wrong ones, and loses its connections. Run on the right one: "
		return fmt.Sprintf(choose+copyFiles, k.WrongKeyCause, "OTHER", "--import --force --start")
	}
	if k.hasClients {
		return k.WrongKeyCause + "; saru serves here with another key or cluster.name than these files have, so restore the files or flags that it was started with"
	}
	flags := "--import --force"
	if wantsStart || k.isRunning {
		flags += " --start"
	}
	return fmt.Sprintf("%s; if that director's files are the right ones, take them by running there: "+copyFiles, k.WrongKeyCause, k.ownAddr, flags)
}

// hearsOnlyForeignFrames finds a director whose gossip port a firewall hides. Mode flood sends its
// heartbeats to the shared MAC. Mode forward broadcasts them, as any cluster on the LAN may, so only
// those of the host that answers for the first virtual address count.
func hearsOnlyForeignFrames(ctx context.Context, s *settings.Share) bool {
	ifi, err := net.InterfaceByName(s.Interface)
	if err != nil || !s.HasAddresses() {
		return false
	}
	var from, to net.HardwareAddr
	switch {
	case s.Mode.UsesSharedMAC():
		to = s.SharedMAC
	case s.Mode.ForwardsFrames():
		vip := s.VIPs[0].Addr()
		// The list of the addresses' owners reports the error.
		macByAddr, _ := lan.Probe(ctx, s.Interface, []netip.Addr{vip}, chooseProbeTime(1))
		from = macByAddr[vip]
		to = transport.BroadcastMAC
		if from == nil {
			return false
		}
	default:
		return false
	}
	// A frame of one purpose looks foreign to the listeners of the others.
	var listeners []*transport.FrameConn
	for _, purpose := range []string{transport.HeartbeatKeyPurpose, floodTestKeyPurpose} {
		frames, err := transport.OpenFrameConn(ifi, to, s.Keys, purpose)
		if err != nil {
			// The test of flooding reports the error.
			return false
		}
		defer frames.Close()
		frames.SkipsFramesToOwnMAC = true
		frames.OnlyFrom = from
		listeners = append(listeners, frames)
	}
	time.Sleep(foreignFrameWait)
	refused, hearsOwnKey := uint64(0), false
	for _, frames := range listeners {
		refused += frames.ReadWaitingFrames(func([]byte) { hearsOwnKey = true })
	}
	return refused > 0 && !hearsOwnKey
}
