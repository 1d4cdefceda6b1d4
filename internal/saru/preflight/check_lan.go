package preflight

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/saru/settings"
	"saru/internal/saru/transport"
	"saru/internal/seal"
	"saru/membership"
)

// 'saru check' tests whether frames to the shared MAC reach this port. Running directors
// send such frames with each heartbeat. Another 'saru check' sends them too.

const (
	checkPurpose = "check"
	checkFor     = 1500 * time.Millisecond
	checkEvery   = 100 * time.Millisecond

	// leastFrame is ETH_ZLEN of include/uapi/linux/if_ether.h: Ethernet fills shorter frames
	// up, and these do not open then.
	leastFrame = 60
)

// greeting returns the payload of a check's frame: the node's name, padded with spaces.
func greeting(node string) []byte {
	return fmt.Appendf(nil, "%-*s", leastFrame-transport.HeaderSize-seal.Overhead, node)
}

// greeter returns the name in a greeting, quoted.
func greeter(greeting []byte) string {
	return fmt.Sprintf("%.*q", membership.MaxName, bytes.TrimRight(greeting, " "))
}

// A heard lists the senders of received frames.
type heard struct {
	serving  map[string]bool // directors
	checking map[string]bool // by another check
	sealed   int             // frames that another key, or none, seals
}

// listenLAN sends a check's frames and listens.
func listenLAN(s *settings.Share) (h heard, err error) {
	h = heard{serving: map[string]bool{}, checking: map[string]bool{}}
	ifi, err := net.InterfaceByName(s.Interface)
	if err != nil {
		return h, err
	}
	to := s.MAC
	if s.Mode.UsesOwnMAC() {
		to = transport.Broadcast
	}
	beats, err := transport.OpenFrameConn(ifi, to, s.Keys, transport.Purpose)
	if err != nil {
		return h, err
	}
	defer func() { err = errors.Join(err, beats.Close()) }()
	checks, err := transport.OpenFrameConn(ifi, to, s.Keys, checkPurpose)
	if err != nil {
		return h, err
	}
	defer func() { err = errors.Join(err, checks.Close()) }()
	var decoder membership.Decoder
	for end := time.Now().Add(checkFor); time.Now().Before(end); {
		checks.Send(greeting(s.Node), nil)
		fds := []unix.PollFd{{Fd: int32(beats.FD), Events: unix.POLLIN}, {Fd: int32(checks.FD), Events: unix.POLLIN}}
		if _, err := unix.Poll(fds, int(checkEvery.Milliseconds())); err != nil && !errors.Is(err, unix.EINTR) {
			return h, err
		}
		h.sealed += int(checks.Drain(func(plain []byte) { h.checking[greeter(plain)] = true }))
		h.sealed += int(beats.Drain(func(plain []byte) {
			m, err := decoder.Decode(plain)
			if hb, is := m.(*membership.Heartbeat); err == nil && is && hb.Name != s.Node {
				h.serving[hb.Name] = true
			}
		}))
	}
	return h, nil
}

// printFlooding prints whether frames to the shared MAC arrive. served is the result of
// printAnswers.
func printFlooding(w io.Writer, s *settings.Share, served bool) {
	h, err := listenLAN(s)
	if err != nil {
		fmt.Fprintf(w, "flooding       not checked: %v\n", err)
		return
	}
	fmt.Fprintf(w, "flooding       %s\n", h.text(s, served))
}

func (h *heard) text(s *settings.Share, served bool) string {
	what := fmt.Sprintf("frames to %v, an unknown unicast address,", s.MAC)
	if s.Mode.UsesOwnMAC() {
		what = "broadcast frames"
	}
	names := slices.Sorted(maps.Keys(h.serving))
	for _, n := range slices.Sorted(maps.Keys(h.checking)) {
		names = append(names, "a check on "+n)
	}
	switch {
	case len(names) > 0:
		return fmt.Sprintf("yes: %s arrive on %s, from %s", what, s.Interface, strings.Join(names, ", "))
	case h.sealed > 0:
		return fmt.Sprintf("yes: %s arrive on %s, but sealed with another key, or for another cluster; compare cluster.key_file", what, s.Interface)
	case served && !s.Mode.UsesOwnMAC():
		return fmt.Sprintf("NO: a director serves with the shared MAC, but no %s arrive on %s: does the switch flood, or has it learned that address somewhere? Use share.mode = %q where it does not", what, s.Interface, settings.ModeForward)
	}
	return fmt.Sprintf("unknown: no host sends %s now; run 'saru check' on two directors at once", what)
}
