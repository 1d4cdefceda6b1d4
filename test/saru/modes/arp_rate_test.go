package main

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/sock"
	"saru/test/datagrams"
	"saru/test/need"
)

// A sentARP is an ARP frame that a director's port of the switch has received.
type sentARP struct {
	at             time.Time
	sender, target netip.Addr
}

func (f sentARP) String() string {
	return fmt.Sprintf("\n%s %v > %v", formatSeconds(f.at), f.sender, f.target)
}

// captureARP returns a function that lists the ARP frames that n has sent since this call, with
// those of its kernel.
func (n *node) captureARP() (list func() []sentARP) {
	const frameLen = 42
	var fd int
	n.must(inNamespace(n.switchNS, func() error {
		port, err := net.InterfaceByName(n.name)
		if err != nil {
			return err
		}
		onlyARP := []bpf.Instruction{
			bpf.LoadAbsolute{Off: 12, Size: 2},
			bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.ETH_P_ARP, SkipTrue: 1},
			bpf.RetConstant{Val: frameLen},
			bpf.RetConstant{Val: 0},
		}
		fd, err = sock.PacketSocket{Ifindex: port.Index, EtherType: unix.ETH_P_ALL, Filter: onlyARP, IgnoresOutgoing: true, ReceiveBufferBytes: 4 << 20}.Open()
		return err
	}))
	n.Cleanup(func() { unix.Close(fd) })
	n.must(unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_TIMESTAMPNS, 1))
	var all []sentARP
	return func() []sentARP {
		frame, control := make([]byte, frameLen), make([]byte, 128)
		for {
			_, controlLen, _, _, err := unix.Recvmsg(fd, frame, control, 0)
			if err != nil {
				return all
			}
			at, _ := datagrams.Timestamp(control[:controlLen])
			all = append(all, sentARP{at, netip.AddrFrom4([4]byte(frame[28:])), netip.AddrFrom4([4]byte(frame[38:]))})
		}
	}
}

// checkARPRate waits until each address has been announced several times, and checks the busiest second.
func (l *lab) checkARPRate(when string, list func() []sentARP, vips []string) {
	l.Helper()
	l.eventually("the announcements are repeated "+when, func() string {
		counts := map[string]int{}
		for _, f := range list() {
			if f.sender == f.target {
				counts[f.sender.String()]++
			}
		}
		for _, vip := range vips {
			if counts[vip] < 4 {
				return fmt.Sprint(counts)
			}
		}
		return ""
	})
	var second, busiest []sentARP
	for _, f := range list() {
		second = append(second, f)
		for f.at.Sub(second[0].at) >= time.Second {
			second = second[1:]
		}
		if len(second) > len(busiest) {
			busiest = second
		}
	}
	l.Logf("%d frames in the busiest second %s", len(busiest), when)
	if len(busiest) >= 15 {
		l.Errorf("want fewer than 15: %v", busiest)
	}
}

// A switch with ARP inspection would shut the port of the last director.
func TestPairStaysBelowTheRateOfARPInspection(t *testing.T) {
	need.Native(t)
	need.Long(t)
	vips := []string{vip4, "10.9.0.101", "10.9.0.102", "10.9.0.103", "10.9.0.104"}
	for _, c := range []struct {
		mode   string
		shares int
	}{{"single", 1}, {"auto", 1}, {"single", 5}} {
		t.Run(fmt.Sprintf("%s, %d shares", c.mode, c.shares), func(t *testing.T) {
			s := newBadLinkSite(t, c.mode, "10.9.0.254")
			ofFirstShare := len(vips) + 1 - c.shares
			s.editConfig(`["`+vip4+`"]`, `["`+strings.Join(vips[:ofFirstShare], `", "`)+`"]`)
			var furtherShares strings.Builder
			for i, vip := range vips[ofFirstShare:] {
				fmt.Fprintf(&furtherShares, "[[share]]\nid = %d\nmode = %q\naddresses = [%q]\ninterface = 'eth0'\ntarget = 'local'\n", i+2, c.mode, vip)
			}
			s.editConfig("[share]", furtherShares.String()+"[[share]]\nid = 1")
			d1, d2 := s.nodes[0], s.nodes[1]
			ofD1, ofD2 := d1.captureARP(), d2.captureARP()
			d1.start()
			s.checkARPRate("at the start", ofD1, vips)
			d2.start()
			s.awaitSettledPair()
			// The standby resolves the virtual addresses meanwhile.
			d2.awaitARPRequests(s.neighbour, "10.9.0.254", 8, "accept")
			s.checkARPRate("until the partner has joined", ofD1, vips)
			d1.setLink(false)
			s.checkARPRate("at the failover", ofD2, vips)
		})
	}
}
