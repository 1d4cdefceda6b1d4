package arp

import (
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestEveryAddressIsAnnouncedAtOnceAndRefreshedInBothForms(t *testing.T) {
	for _, count := range []int{1, 5, 14, 100} {
		synctest.Test(t, func(t *testing.T) {
			l := newTestLAN(t, 0)
			a := newAnnouncer(l.addPort())
			var vips []netip.Addr
			for i := range count {
				vips = append(vips, addrOf(100+i))
			}
			a.startSeries(vips, true)
			a.sendDue()
			if got := len(l.deliver()); got != count {
				t.Errorf("%d of %d addresses were announced at once", got, count)
			}
			for _, length := range []time.Duration{3 * time.Minute, refreshInterval + 5*time.Second} {
				l.sent = nil
				for end := time.Now().Add(length); time.Now().Before(end); l.deliver() {
					time.Sleep(min(a.sendDue(), time.Second))
				}
			}
			for _, vip := range vips {
				if f := l.listFramesFor(vip); len(f) < 2 || len(f) > 4 || f[0].isReply == f[1].isReply {
					t.Errorf("the refresh of %v among %d is %v", vip, count, f)
				}
			}
		})
	}
}

// In a split both owners announce, and each announcement turns the router round.
func TestSeriesIsRepeatedOnceAndThenOnlyRefreshed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestLAN(t, 0)
		a := newAnnouncer(l.addPort())
		start := l.agent.now()
		a.startSeries([]netip.Addr{addrOf(100)}, true)
		for l.agent.now()-start < 70*time.Second {
			pause := a.sendDue()
			l.deliver()
			time.Sleep(pause)
		}
		var seconds []int
		for _, f := range l.sent {
			seconds = append(seconds, int((f.at-start)/time.Second))
		}
		if want := []int{0, 0, 0, 0, 5, 5, 35, 35, 65, 65}; !slices.Equal(seconds, want) {
			t.Errorf("announced in the seconds %v, want %v", seconds, want)
		}
	})
}

func TestOnlyClaimedAddressIsAnnouncedAgainAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestLAN(t, 0)
		a := newAnnouncer(l.addPort())
		vips := []netip.Addr{addrOf(100), addrOf(101)}
		a.startSeries(vips, true)
		a.sendDue()
		l.deliver()
		a.NoteClaim(vips[1])
		a.startSeries(vips, true)
		a.sendDue()
		if got := l.deliver(); len(got) != 1 || got[0].target != vips[1] {
			t.Errorf("sent %v", got)
		}
	})
}

func TestOwnerWhoseLeaseEndsMeanwhileAnnouncesNothing(t *testing.T) {
	l := newTestLAN(t, 0)
	a := newAnnouncer(l.addPort())
	a.config.BeforeFrames = func() { a.config.IsOwner = func() bool { return false } }
	a.startSeries([]netip.Addr{addrOf(100)}, true)
	a.sendDue()
	if got := l.deliver(); len(got) > 0 {
		t.Errorf("sent %v", got)
	}
}

// One takeover requests several series, and some routers heed only replies.
func TestSecondSeriesDoesNotPutTheReplyOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestLAN(t, 0)
		a := newAnnouncer(l.addPort())
		for range 2 {
			a.startSeries([]netip.Addr{addrOf(100)}, true)
			a.sendDue()
			l.deliver()
			time.Sleep(time.Second)
		}
		if f := l.listFramesFor(addrOf(100)); len(f) != 2 || !f[1].isReply {
			t.Errorf("sent %v", f)
		}
	})
}

func TestNewMACIsAnnouncedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestLAN(t, 0)
		a := newAnnouncer(l.addPort())
		a.config.CountTakeovers = func() uint64 { return 0 }
		a.config.LAN.Flooded = []byte{2, 0, 0x5e, 0, 1, 1}
		vips := []netip.Addr{addrOf(100), addrOf(101)}
		for _, floods := range []bool{true, false} {
			a.config.LAN.Floods = func() bool { return floods }
			a.startSeries(vips, true)
			a.sendDue()
			if got := l.deliver(); len(got) != len(vips) {
				t.Errorf("it floods: %t, and sent %v", floods, got)
			}
		}
	})
}

// recordTakeover returns a new master's announcements of maxPacedAddrs addresses in its first 8 s.
// The LAN floods for floodsFor, and zero stands for mode forward.
func recordTakeover(t *testing.T, floodsFor time.Duration) (frames []sentFrame) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestLAN(t, 0)
		a := newAnnouncer(l.addPort())
		start := time.Now()
		if floodsFor > 0 {
			a.config.LAN.Flooded = []byte{2, 0, 0x5e, 0, 1, 1}
			a.config.LAN.Floods = func() bool { return time.Since(start) < floodsFor }
			a.config.CountTakeovers = func() uint64 { return 1 }
		}
		var vips []netip.Addr
		for i := range maxPacedAddrs {
			vips = append(vips, addrOf(100+i))
		}
		for age := time.Duration(0); age < 8*time.Second; age = time.Since(start) {
			if age == 0 || age == secondSeriesAt {
				a.startSeries(vips, true)
			}
			a.sendDue()
			l.deliver()
			time.Sleep(budgetRetryInterval)
		}
		frames = l.sent
	})
	return frames
}

// secondSeriesAt is when the master of recordTakeover notices that another director is gone.
const secondSeriesAt = 500 * time.Millisecond

// The last director stops flooding. A second burst with the same MAC could trip ARP inspection.
func TestLastDirectorAnnouncesExactlyAsInModeForward(t *testing.T) {
	got := recordTakeover(t, secondSeriesAt)
	want := recordTakeover(t, 0)
	if !slices.Equal(got, want) {
		t.Errorf("the %d frames differ from the %d of mode forward", len(got), len(want))
	}
}

func TestNewMasterNamesOwnMACAtOnceAndSharedMACSoon(t *testing.T) {
	frames := recordTakeover(t, time.Hour)
	if !slices.Equal(frames[:maxPacedAddrs], recordTakeover(t, 0)[:maxPacedAddrs]) {
		t.Error("the first announcements differ from those of mode forward")
	}
	for _, first := range frames[:maxPacedAddrs] {
		i := slices.IndexFunc(frames, func(f sentFrame) bool { return f.target == first.target && f.namedMAC != first.namedMAC })
		if i < 0 || frames[i].at-first.at > 6*time.Second {
			t.Fatalf("%v does not get the shared MAC in time", first.target)
		}
		t.Logf("%v gets the shared MAC after %v", first.target, frames[i].at-first.at)
	}
}
