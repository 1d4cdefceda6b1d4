package saru

import (
	"context"
	"log/slog"
	"net/netip"
	"sync/atomic"
	"testing"

	"saru/internal/saru/settings"
	"saru/partition"
	"saru/test/fixture/enginetest"
	"saru/test/need"
)

// syncd asks the first share four times a second for all. The others are asked
// without their sockets, which take some 2 % of a processor with 16 shares, and
// only while they run.
func TestSharesAreAskedWithoutSockets(t *testing.T) {
	need.RealTime(t, "a running engine's timers")
	var daemons []*daemon
	for i := range 2 {
		d := &daemon{engine: enginetest.Start(t), log: slog.New(slog.DiscardHandler), settings: &settings.Share{
			ID: i + 1, VIPs: partition.Hosts(netip.AddrFrom4([4]byte{10, 9, 0, byte(i)})), Buckets: 256, Sense: partition.SrcPort,
		}}
		d.shape.Store(d.settings)
		daemons = append(daemons, d)
	}
	first, second := daemons[0], daemons[1]
	first.siblings = make([]atomic.Pointer[daemon], 1)
	first.siblings[0].Store(second)
	first.settings.Others = []*settings.Share{second.settings} // without a socket
	others := func(known string) int {
		t.Helper()
		told, err := first.allOwnership(t.Context(), known)
		if err != nil {
			t.Fatal(err)
		}
		for _, o := range told.Others {
			if (known == o.ID) != (len(o.Plan.VIPs) == 0) {
				t.Errorf("plan %q is told to who knows %q: %+v", o.ID, known, o.Plan)
			}
		}
		return len(told.Others)
	}
	if n := others(""); n != 0 {
		t.Errorf("%d shares tell that do not run", n)
	}
	inner, stop := context.WithCancel(t.Context())
	second.runs(inner)
	for _, known := range []string{"", second.planID(second.settings)} {
		if n := others(known); n != 1 {
			t.Errorf("%d other shares tell, want 1", n)
		}
	}
	stop()
	if n := others(""); n != 0 {
		t.Errorf("%d shares tell that have ended", n)
	}
	second.ended()
}
