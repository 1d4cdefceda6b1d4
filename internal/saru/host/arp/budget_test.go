package arp

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"
)

// A testShare checks its link as package membership does, and takes over when its hurry ends.
type testShare struct {
	port      *Port
	announcer *Announcer
	vips      []netip.Addr
	// These are numbers of ticks. pendingSince is 0 unless a link check awaits its answer.
	hurriesAt, takesOverAt, pendingSince int
}

func (s *testShare) runTick(n int) {
	s.port.SendHeldRequest()
	isHurried := n >= s.hurriesAt && n < s.takesOverAt && (n-s.hurriesAt)%2 == 0
	if (isHurried || n%20 == 1) && !s.port.Ask(tick) && s.pendingSince == 0 {
		s.pendingSince = n
	}
	if n == s.takesOverAt {
		s.announcer.startSeries(s.vips, true)
	}
	s.announcer.sendDue()
}

// Up to five shares with five addresses lose their peer, and at times the router too. Afterwards they
// ask and announce at random.
func TestFramesOfAllSharesStayWithinTheBudget(t *testing.T) {
	for seed := range uint64(200) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { simulateFailover(t, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func simulateFailover(t *testing.T, random *rand.Rand) {
	const leaseTicks = 6
	l := newTestLAN(t, 1+random.IntN(8))
	diesAt := 20 + random.IntN(20)
	isPlain := random.IntN(2) == 0
	losesRouter := !isPlain && random.IntN(2) == 0
	waits := leaseTicks
	if !isPlain {
		waits += random.IntN(60)
	}
	shares := make([]testShare, 1+random.IntN(5))
	for i := range shares {
		p := l.addPort(l.hosts...)
		hurriesAt := diesAt + random.IntN(2)
		shares[i] = testShare{port: p, announcer: newAnnouncer(p), hurriesAt: hurriesAt, takesOverAt: hurriesAt + waits}
	}
	for i := range 5 {
		s := &shares[i%len(shares)]
		s.vips = append(s.vips, addrOf(100+i))
	}
	start := l.agent.now()
	for n := 1; n < 300; n++ {
		time.Sleep(tick)
		if n == diesAt && losesRouter {
			l.answering = l.hosts[1:]
		}
		for _, i := range random.Perm(len(shares)) {
			shares[i].runTick(n)
			if n > diesAt+waits+1 && n < 150 {
				shares[i].askOrAnnounceAtRandom(random)
			}
		}
		l.deliver()
		for i := range shares {
			s := &shares[i]
			if s.port.readAnswer(isNoDirector) || losesRouter {
				s.pendingSince = 0
			}
			if s.pendingSince != 0 && n > s.pendingSince {
				t.Fatalf("the link check of tick %d has no answer in time", s.pendingSince)
			}
		}
	}
	l.checkRate()
	for _, s := range shares {
		for _, vip := range s.vips {
			frames := l.listFramesFor(vip)
			if len(frames) < quickAnnouncements {
				t.Fatalf("%v was announced %d times", vip, len(frames))
			}
			if delay := frames[0].at - start - time.Duration(s.takesOverAt)*tick; isPlain && delay > 0 {
				t.Errorf("%v was announced after %v", vip, delay)
			}
		}
	}
}

func (s *testShare) askOrAnnounceAtRandom(random *rand.Rand) {
	switch random.IntN(20) {
	case 0:
		s.announcer.startSeries(s.vips, true)
	case 1:
		s.announcer.NoteClaim(s.vips[0])
	case 2:
		s.port.Survey(time.Now())
	case 3:
		s.port.ShowPresence()
	}
}

func TestLastingLinkChecksLeaveRoomForOtherFrames(t *testing.T) {
	var b budget
	others := 0
	for now := time.Hour; now < time.Hour+10*time.Second; now += tick {
		b.take(now, mandatory)
		if b.take(now, paced) {
			others++
		}
	}
	if others != 10 {
		t.Errorf("%d other frames in ten seconds, want 10", others)
	}
}
