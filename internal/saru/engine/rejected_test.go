package engine

import (
	"fmt"
	"log/slog"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"saru/internal/eventlog"
)

func TestForeigners(t *testing.T) {
	var f rejections
	if f.add(time.Second, true, "02:00:00:00:00:07", "", whyKey) == nil {
		t.Error("a frame of a foreigner is no news")
	}
	if n := f.add(time.Second, false, "10.9.0.3", "", whyKey); n == nil || n.Text() != "10.9.0.3 "+whyKey {
		t.Errorf("%+v", n)
	}
	// Now that the address is known, its frames say nothing more.
	if f.add(2*time.Second, true, "02:00:00:00:00:07", "", whyKey) != nil || f.add(3*time.Second, false, "10.9.0.3", "d2", whyKey) != nil {
		t.Error("told twice")
	}
	if all := f.recent(4 * time.Second); len(all) != 1 || all[0].Name != "d2" || all[0].AgoS != 1 {
		t.Errorf("%+v", all)
	}
	for i := range 100 {
		f.add(5*time.Second, false, fmt.Sprintf("10.9.1.%d", i), "", whyCluster)
	}
	if all := f.recent(5 * time.Second); len(all) != maxRejections {
		t.Errorf("%d kept", len(all))
	}
	if all := f.recent(time.Minute); len(all) != 0 {
		t.Errorf("after their time: %+v", all)
	}
}

// A host that sends noise from ever new addresses does not push what else happened out
// of 'saru events'.
func TestForeignersLeaveRoomForEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := &Engine{log: slog.New(slog.DiscardHandler), events: &eventlog.Log{}, start: time.Now(), rejected: newRejections()}
		e.events.Note(eventlog.Start, "saru starts")
		for i := range 3 * 60 * 6 { // three hours
			for j := range 2 * maxRejections {
				from := netip.AddrFrom4([4]byte{10, byte(i >> 8), byte(i), byte(j)})
				e.reject(nil, netip.AddrPortFrom(from, 7947), "", whyKey)
			}
			time.Sleep(rejectionLasts + time.Millisecond)
		}
		all, _ := e.events.After(0, eventlog.Capacity)
		if all[0].Kind != eventlog.Start || len(all) < maxRejections {
			t.Errorf("%d events are left, the first is %+v", len(all), all[0])
		}
		if e.rejected.unnamed == 0 {
			t.Error("what was not named is not counted")
		}
	})
}
