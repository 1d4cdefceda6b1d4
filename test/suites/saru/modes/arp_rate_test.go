package modes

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
	"saru/test/lib/datagrams"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// A sentARP is an ARP frame that a director's port of the switch has received.
type sentARP struct {
	at             time.Time
	sender, target netip.Addr
}

func (f sentARP) String() string {
	return fmt.Sprintf("\n%s %v > %v", sarulab.FormatSeconds(f.at), f.sender, f.target)
}

// captureARP returns a function that lists the ARP frames that n has sent since this call, with
// those of its kernel.
func captureARP(n *sarulab.Node) (list func() []sentARP) {
	const frameLen = 42
	var fd int
	n.Must(sarulab.InNamespace(n.SwitchNS, func() error {
		port, err := net.InterfaceByName(n.Name)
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
	n.Must(unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_TIMESTAMPNS, 1))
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
func checkARPRate(l *sarulab.Lab, when string, list func() []sentARP, vips []string) {
	l.Helper()
	l.Eventually("the announcements are repeated "+when, func() string {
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
	vips := []string{sarulab.VIP4, "10.9.0.101", "10.9.0.102", "10.9.0.103", "10.9.0.104"}
	for _, c := range []struct {
		mode   string
		shares int
	}{{"single", 1}, {"forward", 1}, {"single", 5}} {
		t.Run(fmt.Sprintf("%s, %d shares", c.mode, c.shares), func(t *testing.T) {
			s := sarulab.NewBadLinkPair(t, c.mode, "10.9.0.254")
			ofFirstShare := len(vips) + 1 - c.shares
			s.EditConfig(`["`+sarulab.VIP4+`"]`, `["`+strings.Join(vips[:ofFirstShare], `", "`)+`"]`)
			var furtherShares strings.Builder
			for i, vip := range vips[ofFirstShare:] {
				fmt.Fprintf(&furtherShares, "[[share]]\nid = %d\nmode = %q\naddresses = [%q]\ninterface = 'eth0'\ntarget = 'local'\n", i+2, c.mode, vip)
			}
			s.EditConfig("[share]", furtherShares.String()+"[[share]]\nid = 1")
			d1, d2 := s.Nodes[0], s.Nodes[1]
			ofD1, ofD2 := captureARP(d1), captureARP(d2)
			d1.Start()
			checkARPRate(s.Lab, "at the start", ofD1, vips)
			d2.Start()
			s.AwaitSettledPair()
			// The standby resolves the virtual addresses meanwhile.
			awaitARPRequests(d2, s.Neighbour, "10.9.0.254", 8, "accept")
			checkARPRate(s.Lab, "until the partner has joined", ofD1, vips)
			d1.SetLink(false)
			checkARPRate(s.Lab, "at the failover", ofD2, vips)
		})
	}
}
