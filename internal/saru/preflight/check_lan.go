package preflight

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/daemon/checklist"
	"saru/internal/saru/lease/transport"
	"saru/internal/saru/settings"
	"saru/internal/seal"
	"saru/membership"
)

// 'saru check' tests whether frames to the shared MAC reach this port. Running directors
// send such frames with each heartbeat. Another 'saru check' sends them too.

const (
	floodTestKeyPurpose = "check"
	floodTestDuration   = 1500 * time.Millisecond
	floodTestInterval   = 100 * time.Millisecond

	// minFrameSize is ETH_ZLEN of include/uapi/linux/if_ether.h. Ethernet pads shorter frames,
	// which then cannot be opened.
	minFrameSize = 60
)

// floodTestPayload returns the payload of a test frame of 'saru check': the node's name,
// padded with spaces to Ethernet's minimum size.
func floodTestPayload(node string) []byte {
	return fmt.Appendf(nil, "%-*s", minFrameSize-transport.EthernetHeaderSize-seal.Overhead, node)
}

// senderOfPayload returns the node name in the payload of a test frame, quoted.
func senderOfPayload(payload []byte) string {
	return fmt.Sprintf("%.*q", membership.MaxName, bytes.TrimRight(payload, " "))
}

// A floodTestResult lists whose frames arrived while 'saru check' tested whether the switch
// floods.
type floodTestResult struct {
	// directorsHeard has the names of the directors whose heartbeats arrived.
	directorsHeard map[string]bool
	// nodesRunningCheck has the names of the nodes on which another 'saru check' runs.
	nodesRunningCheck map[string]bool
	// undecryptableFrames counts the frames that were sealed with another key, or not at all.
	undecryptableFrames int
}

// exchangeFloodTestFrames sends this check's frames, and collects those of others, for
// floodTestDuration.
func exchangeFloodTestFrames(s *settings.Share) (h floodTestResult, err error) {
	h = floodTestResult{directorsHeard: map[string]bool{}, nodesRunningCheck: map[string]bool{}}
	ifi, err := net.InterfaceByName(s.Interface)
	if err != nil {
		return h, err
	}
	to := s.MAC
	if s.Mode.UsesOwnMAC() {
		to = transport.BroadcastMAC
	}
	beats, err := transport.OpenFrameConn(ifi, to, s.Keys, transport.HeartbeatKeyPurpose)
	if err != nil {
		return h, err
	}
	defer func() { err = errors.Join(err, beats.Close()) }()
	checks, err := transport.OpenFrameConn(ifi, to, s.Keys, floodTestKeyPurpose)
	if err != nil {
		return h, err
	}
	defer func() { err = errors.Join(err, checks.Close()) }()
	var decoder membership.Decoder
	for end := time.Now().Add(floodTestDuration); time.Now().Before(end); {
		checks.Send(floodTestPayload(s.NodeName), nil)
		fds := []unix.PollFd{{Fd: int32(beats.FD), Events: unix.POLLIN}, {Fd: int32(checks.FD), Events: unix.POLLIN}}
		if _, err := unix.Poll(fds, int(floodTestInterval.Milliseconds())); err != nil && !errors.Is(err, unix.EINTR) {
			return h, err
		}
		h.undecryptableFrames += int(checks.ReadWaitingFrames(func(plain []byte) { h.nodesRunningCheck[senderOfPayload(plain)] = true }))
		h.undecryptableFrames += int(beats.ReadWaitingFrames(func(plain []byte) {
			m, err := decoder.Decode(plain)
			if hb, is := m.(*membership.Heartbeat); err == nil && is && hb.Name != s.NodeName {
				h.directorsHeard[hb.Name] = true
			}
		}))
	}
	return h, nil
}

// listFloodTestResult tests whether frames to the shared MAC arrive, or broadcasts in the modes
// that need only those. served means that a running director already answers ARP with the shared MAC.
func listFloodTestResult(l *checklist.List, s *settings.Share, served bool) {
	label := "flooding"
	what := fmt.Sprintf("frames to %v, an unknown unicast address,", s.MAC)
	add := l.Notef
	if s.Mode.UsesOwnMAC() {
		// Every LAN on which ARP works carries them.
		label = "broadcasts"
		what = "broadcast frames"
		add = l.Detailf
	}
	h, err := exchangeFloodTestFrames(s)
	names := slices.Sorted(maps.Keys(h.directorsHeard))
	for _, n := range slices.Sorted(maps.Keys(h.nodesRunningCheck)) {
		names = append(names, "a check on "+n)
	}
	switch {
	case err != nil:
		add(label, "not checked: %v", err)
	case len(names) > 0:
		add(label, "yes: %s arrive on %s, from %s", what, s.Interface, strings.Join(names, ", "))
	case h.undecryptableFrames > 0:
		l.Notef(label, "%s arrive on %s, but sealed with another key, or for another cluster; compare the contents of the key files", what, s.Interface)
	case served && !s.Mode.UsesOwnMAC():
		l.Warnf(label, "no flooding: a director serves with the shared MAC, but no %s arrive on %s: does the switch flood, or has it learned that address somewhere? "+
			"Use share.mode = %q where it does not", what, s.Interface, settings.ModeForward)
	case s.Mode.UsesOwnMAC():
		add(label, "unknown: no host sends %s now", what)
	default:
		add(label, "unknown: no host sends %s now, and mode flood serves nobody unless the switch floods them; run 'saru check' on two directors at once", what)
	}
}
