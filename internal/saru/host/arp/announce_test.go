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
		vips := []netip.Addr{addrOf(100), addrOf(101)}
		for _, mac := range [][6]byte{{2, 0, 0, 0, 0, 1}, {2, 0, 0, 0, 0, 2}} {
			a.nextMAC.set(mac)
			a.startSeries(vips, true)
			a.sendDue()
			if got := l.deliver(); len(got) != len(vips) || got[0].namedMAC != mac {
				t.Errorf("sent %v for the MAC %x", got, mac)
			}
		}
	})
}
