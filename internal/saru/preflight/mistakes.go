package preflight

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"time"

	"saru/internal/saru/foreign"
	"saru/internal/saru/ifcheck"
	"saru/internal/saru/lanwatch"
	"saru/internal/saru/settings"
	"saru/internal/saru/transport"
)

// This file finds mistakes with which saru starts, and serves nobody. The operator may know
// better, so 'saru check' only warns, and 'saru init' can be told to go on.

// DescribeWrongInterface returns the cause and the remedy if a shared address belongs to another
// interface than the configured one, and otherwise "".
func DescribeWrongInterface(ctx context.Context, s *settings.Share) string {
	for _, p := range addressesByLAN(s) {
		checker := ifcheck.Checker{Device: p.device}
		// Other checks report a missing interface.
		if m, _ := checker.FindMismatch(ctx, p.vips); m != nil {
			return fmt.Sprintf("%v is in the network %v of %s, so its packets do not arrive on %s; name %[3]s as the interface",
				m.Addr, m.Network, m.OtherDevice, p.device)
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

// foreignFrameWait is how long DescribeWrongKey listens for heartbeats. Several arrive in that time,
// unless the lease is many seconds long.
const foreignFrameWait = 600 * time.Millisecond

// DescribeWrongKey returns the cause and the remedy if directors of the share run, and none has
// this director's key and cluster.name. Otherwise it returns "". The remedy ends with a command.
func DescribeWrongKey(ctx context.Context, s *settings.Share) string {
	const takeFiles = "if that director serves, take its files by running there: saru init --export | ssh %v saru init --import --force"
	found, hasOwnPeer := foreign.FindDirectors(ctx, s, s.JoinAddrs, nil, nil)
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

// hearsOnlyForeignFrames finds a director whose gossip port a firewall hides. It listens at
// the shared MAC, to which mode flood sends its heartbeats and mode auto its trials. The other
// modes send only broadcasts, as any cluster on the LAN may.
func hearsOnlyForeignFrames(s *settings.Share) bool {
	ifi, err := net.InterfaceByName(s.Interface)
	if err != nil || !s.HasAddresses() || !s.Mode.UsesSharedMAC() {
		return false
	}
	// A frame of one purpose looks foreign to the listeners of the others.
	var listeners []*transport.FrameConn
	for _, purpose := range []string{transport.HeartbeatKeyPurpose, lanwatch.FloodVoteKeyPurpose, floodTestKeyPurpose} {
		frames, err := transport.OpenFrameConn(ifi, s.SharedMAC, s.Keys, purpose)
		if err != nil {
			// The test of flooding reports the error.
			return false
		}
		defer frames.Close()
		frames.SkipsFramesToOwnMAC, listeners = true, append(listeners, frames)
	}
	time.Sleep(foreignFrameWait)
	refused, hearsOwnKey := uint64(0), false
	for _, frames := range listeners {
		refused += frames.ReadWaitingFrames(func([]byte) { hearsOwnKey = true })
	}
	return refused > 0 && !hearsOwnKey
}

// HearsFloodingDirector reports whether a director with the share's key runs in mode flood. Only
// that mode sends heartbeats to the shared MAC.
func HearsFloodingDirector(s *settings.Share) bool { return hearsHeartbeatsAtSharedMAC(s, false) }

// HearsFloodingDirectorWithAnyKey is HearsFloodingDirector for a machine that lacks the cluster's key.
// Any host can send such frames, so the result may only choose a default.
func HearsFloodingDirectorWithAnyKey(s *settings.Share) bool {
	return hearsHeartbeatsAtSharedMAC(s, true)
}

func hearsHeartbeatsAtSharedMAC(s *settings.Share, acceptsAnyKey bool) bool {
	ifi, err := net.InterfaceByName(s.Interface)
	if err != nil || !s.HasAddresses() || !s.Mode.UsesSharedMAC() {
		return false
	}
	frames, err := transport.OpenFrameConn(ifi, s.SharedMAC, s.Keys, transport.HeartbeatKeyPurpose)
	if err != nil {
		// The test of flooding reports the error.
		return false
	}
	defer frames.Close()
	frames.SkipsFramesToOwnMAC = true
	isHeard := false
	for end := time.Now().Add(floodTestDuration); !isHeard && time.Now().Before(end); {
		time.Sleep(floodTestInterval)
		refused := frames.ReadWaitingFrames(func([]byte) { isHeard = true })
		isHeard = isHeard || acceptsAnyKey && refused > 0
	}
	return isHeard
}
