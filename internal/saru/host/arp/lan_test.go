package arp

import (
	"log/slog"
	"net/netip"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/sock"
	"saru/partition/lan"
)

// tick is that of the default lease.
const tick = 50 * time.Millisecond

// A testLAN has the hosts 10.9.0.1 and up, of which the first is the router. Its ports have pairs of
// sockets instead of an interface. It needs the clock of package synctest.
type testLAN struct {
	t         *testing.T
	agent     *agent
	hosts     []netip.Addr
	answering []netip.Addr
	// wires has the far end of each port's socket.
	wires []int
	sent  []sentFrame
}

type sentFrame struct {
	at                   time.Duration
	target               netip.Addr
	isBroadcast, isReply bool
	namedMAC             [6]byte
}

func addrOf(i int) netip.Addr { return netip.AddrFrom4([4]byte{10, 9, 0, byte(i)}) }

func isNoDirector([6]byte) bool { return false }

func newTestLAN(t *testing.T, hostCount int) *testLAN {
	l := &testLAN{t: t, agent: new(Agents).agentOf("eth0")}
	for i := range hostCount {
		l.hosts = append(l.hosts, addrOf(1+i))
	}
	l.answering = l.hosts
	return l
}

// addPort returns the port of a share that knows the given hosts.
func (l *testLAN) addPort(hosts ...netip.Addr) *Port {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		l.t.Fatal(err)
	}
	p := &Port{agent: l.agent, arpFD: fds[0], ndFD: -1}
	l.t.Cleanup(func() {
		p.Close()
		unix.Close(fds[1])
	})
	l.wires = append(l.wires, fds[1])
	l.agent.ports = append(l.agent.ports, p)
	var found []host
	for _, a := range hosts {
		h := host{addr: a, role: Client}
		if a == addrOf(1) {
			h.role = Router
		}
		found = append(found, h)
	}
	l.agent.setFindings(p, found, nil)
	return p
}

// deliver lets the hosts answer the frames that were sent since the last call, and returns those.
func (l *testLAN) deliver() (frames []sentFrame) {
	b := make([]byte, arpFrameLen)
	for _, wire := range l.wires {
		for _, err := unix.Read(wire, b); err == nil; _, err = unix.Read(wire, b) {
			f := sentFrame{at: l.agent.now(), target: netip.AddrFrom4([4]byte(b[38:])), isBroadcast: b[0] == 0xff, isReply: b[21] == sock.ARPReply}
			f.namedMAC = [6]byte(b[arpSenderMACOffset:])
			frames = append(frames, f)
			if slices.Contains(l.answering, f.target) {
				l.reply(f.target)
			}
		}
	}
	l.sent = append(l.sent, frames...)
	return frames
}

// reply names another MAC than the frame's source, as a router with VRRP may.
func (l *testLAN) reply(from netip.Addr) {
	p := sock.ARP{Op: sock.ARPReply, SenderMAC: [6]byte{2, 5: from.As4()[3]}, SenderIP: from, TargetIP: addrOf(250)}
	for _, wire := range l.wires {
		if _, err := unix.Write(wire, p.AppendFrame(nil, [6]byte{}, [6]byte{6})); err != nil {
			l.t.Fatal(err)
		}
	}
}

// check lets time pass, and checks the link once.
func (l *testLAN) check(p *Port, after time.Duration) (frames []sentFrame, isAnswered bool) {
	time.Sleep(after)
	p.Ask(tick)
	return l.deliver(), p.readAnswer(isNoDirector)
}

func (l *testLAN) listFramesFor(a netip.Addr) []sentFrame {
	return slices.DeleteFunc(slices.Clone(l.sent), func(f sentFrame) bool { return f.target != a })
}

func (l *testLAN) checkRate() {
	l.t.Helper()
	for i := 14; i < len(l.sent); i++ {
		if l.sent[i].at-l.sent[i-14].at < time.Second {
			l.t.Fatalf("15 frames in a second: %v", l.sent[i-14:i+1])
		}
	}
}

// newAnnouncer returns an announcer that the test drives by startSeries and sendDue.
func newAnnouncer(p *Port) *Announcer {
	return p.NewAnnouncer(AnnouncerConfig{
		Log: slog.Default(), LAN: lan.Config{MAC: []byte{2, 0, 0, 0, 0, 250}},
		IsOwner: func() bool { return true }, MustWait: func() bool { return false }, BeforeFrames: func() {},
	})
}

// readAnswer is ReadReply without the neighbours.
func (p *Port) readAnswer(isDirector func(mac [6]byte) bool) bool {
	isAnswered, _ := p.ReadReply(isDirector)
	return isAnswered
}
