package linkcheck

import (
	"net/netip"
	"slices"
	"testing"
	"time"
)

// A testLAN runs a chooser against hosts 10.9.0.1 and up, of which the first is the router.
type testLAN struct {
	chooser
	now   time.Time
	hosts []netip.Addr
	// answering are the hosts that answer.
	answering []netip.Addr
}

func newTestLAN(hostCount int) *testLAN {
	l := &testLAN{now: time.Unix(1e9, 0)}
	for i := range hostCount {
		l.hosts = append(l.hosts, netip.AddrFrom4([4]byte{10, 9, 0, byte(1 + i)}))
	}
	l.answering = l.hosts
	return l
}

// ask lets time pass, sends one request, and returns its targets and whether it was answered.
func (l *testLAN) ask(after time.Duration) (targets []target, isAnswered bool) {
	l.now = l.now.Add(after)
	targets = l.appendTargets(nil, l.now, l.hosts)
	for _, to := range targets {
		if slices.Contains(l.answering, to.addr) && l.noteReply(l.now, target{to.addr, [6]byte{2, 5: to.addr.As4()[3]}}, l.hosts) {
			isAnswered = true
		}
	}
	return targets, isAnswered
}

func TestOnlyTheRouterIsAskedWhileItAnswers(t *testing.T) {
	l := newTestLAN(8)
	l.ask(0)
	want := []target{{l.hosts[0], [6]byte{2, 5: 1}}}
	for range 30 {
		if got, _ := l.ask(time.Second); !slices.Equal(got, want) {
			t.Fatalf("asked %v, want %v", got, want)
		}
	}
}

// The second request must be answered, or the director would take itself for deaf.
func TestAnotherHostStandsInForDeadRouter(t *testing.T) {
	l := newTestLAN(8)
	l.ask(0)
	l.answering = l.hosts[3:]
	l.ask(time.Second)
	for i := range 20 {
		if targets, isAnswered := l.ask(100 * time.Millisecond); !isAnswered {
			t.Fatalf("request %d to %v has no answer", i+2, targets)
		}
	}
	l.answering = l.hosts
	for range 1 + bestHostRetryInterval/time.Second {
		l.ask(time.Second)
	}
	if l.current.addr != l.hosts[0] {
		t.Errorf("%v is asked although the router is back", l.current.addr)
	}
}

// Switches that inspect ARP commonly disable a port at 15 packets a second.
func TestDeafDirectorAsksEveryHostAtALimitedRate(t *testing.T) {
	l := newTestLAN(20)
	l.ask(0)
	l.answering = nil
	asked := map[netip.Addr]bool{}
	for second := range 10 {
		frames := 0
		for range 10 {
			targets, _ := l.ask(100 * time.Millisecond)
			frames += len(targets)
			for _, to := range targets {
				asked[to.addr] = true
			}
		}
		if frames >= 15 {
			t.Errorf("%d frames in second %d", frames, second)
		}
	}
	if len(asked) != len(l.hosts) {
		t.Errorf("%d of %d hosts were asked", len(asked), len(l.hosts))
	}
}

func TestReplyOfUnlistedHostCountsForNothing(t *testing.T) {
	l := newTestLAN(2)
	if l.noteReply(l.now, target{addr: netip.MustParseAddr("10.9.0.100")}, l.hosts) {
		t.Error("the reply counts")
	}
}

func FuzzReplies(f *testing.F) {
	f.Add(appendARPRequest(nil, [6]byte{2}, [4]byte{10, 9, 0, 1}, target{addr: netip.MustParseAddr("10.9.0.2")}))
	f.Add(append(make([]byte, ndOptionsOffset), ndOptionTargetMAC, 1, 2, 0, 0, 0, 0, 1))
	f.Fuzz(func(t *testing.T, b []byte) {
		if from := parseARPReply(b); from.addr.Is4() != (len(b) >= arpFrameLen) {
			t.Errorf("%d bytes of ARP give %v", len(b), from)
		}
		if from := parseAdvertisement(b); from.addr.IsValid() && len(b) < ndMessageLen {
			t.Errorf("%d bytes of neighbour discovery give %v", len(b), from)
		}
	})
}

func TestDeadHostSoonCeasesToShowLoss(t *testing.T) {
	var c chooser
	now := time.Now()
	hosts := []netip.Addr{netip.MustParseAddr("10.9.0.1")}
	if c.hasLostRequest(now) {
		t.Error("a request counts as lost before any host is known")
	}
	c.noteReply(now, target{addr: hosts[0]}, hosts)
	if c.hasLostRequest(now) {
		t.Error("an answered request counts as lost")
	}
	c.appendTargets(nil, now, hosts)
	if !c.hasLostRequest(now.Add(2 * time.Second)) {
		t.Error("an unanswered request does not count as lost")
	}
	if c.hasLostRequest(now.Add(searchTime)) {
		t.Error("a request to a dead host counts as lost")
	}
}
