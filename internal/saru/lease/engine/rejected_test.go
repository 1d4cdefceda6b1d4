package engine

import (
	"fmt"
	"log/slog"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"saru/internal/daemon/eventlog"
	"saru/internal/saru/lease/transport"
)

func TestRejectedPeersAreListedOnceAndExpire(t *testing.T) {
	var f rejectedSenderList
	if f.add(time.Second, true, "02:00:00:00:00:07", "", reasonOtherKey) == nil {
		t.Error("a frame of a foreigner is no news")
	}
	if n := f.add(time.Second, false, "10.9.0.3", "", reasonOtherKey); n == nil || n.Text() != "10.9.0.3 "+string(reasonOtherKey) {
		t.Errorf("%+v", n)
	}
	// Now that the sender's IP address is known, its frames add nothing.
	if f.add(2*time.Second, true, "02:00:00:00:00:07", "", reasonOtherKey) != nil || f.add(3*time.Second, false, "10.9.0.3", "d2", reasonOtherKey) != nil {
		t.Error("told twice")
	}
	if all := f.recent(4 * time.Second); len(all) != 1 || all[0].Name != "d2" || all[0].SecondsSinceLastSeen != 1 {
		t.Errorf("%+v", all)
	}
	for i := range 100 {
		f.add(5*time.Second, false, fmt.Sprintf("10.9.1.%d", i), "", reasonOtherCluster)
	}
	if all := f.recent(5 * time.Second); len(all) != maxRejectedSenders {
		t.Errorf("%d kept", len(all))
	}
	if all := f.recent(time.Minute); len(all) != 0 {
		t.Errorf("after their time: %+v", all)
	}
}

// A host that sends noise from ever new addresses does not push other events out of 'saru
// events'.
func TestRejectedPeersDoNotFloodEventLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := &Engine{log: slog.New(slog.DiscardHandler), events: &eventlog.Log{}, startedAt: time.Now(), rejectedPeers: newRejectedSenderList()}
		e.events.Note(eventlog.KindStart, "saru starts")
		// This takes three hours of virtual time.
		for i := range 3 * 60 * 6 {
			for j := range 2 * maxRejectedSenders {
				from := netip.AddrFrom4([4]byte{10, byte(i >> 8), byte(i), byte(j)})
				e.rejectSender(nil, transport.Datagram{From: netip.AddrPortFrom(from, 7947)}, "", reasonOtherKey)
			}
			time.Sleep(rejectedSenderLifetime + time.Millisecond)
		}
		all, _ := e.events.EventsAfter(0, eventlog.MaxEvents)
		if all[0].Kind != eventlog.KindStart || len(all) < maxRejectedSenders {
			t.Errorf("%d events are left, the first is %+v", len(all), all[0])
		}
		if e.rejectedPeers.unreportedMessages == 0 {
			t.Error("what was not named is not counted")
		}
	})
}
