package membership

import (
	"testing"
	"time"
)

// A peer whose heartbeat is late, but within its lease, has no fault that the status could show.
func TestLateHeartbeatGivesPeerNoReason(t *testing.T) {
	newCore := func(name string) *Core {
		return New(Config{Cluster: "test", Node: name, Incarnation: uint64(name[0]), Buckets: 256, Weight: 100, Lease: 300 * time.Millisecond, Interval: 50 * time.Millisecond}, 0)
	}
	a, b := newCore("a"), newCore("b")
	var now time.Duration
	// tick lets from send its heartbeat, which is lost if to is nil.
	tick := func(from, to *Core) {
		from.Tick(now)
		for _, action := range from.Actions() {
			if action.Kind == Send && to != nil {
				to.Receive(now, action.Message)
			}
		}
	}
	reasonAfter := func(ticks int, step func()) string {
		for range ticks {
			now += a.Interval()
			step()
		}
		return a.Snapshot(now).Members[1].Why
	}
	reasonAfter(20, func() { tick(a, b); tick(b, a) })
	if why := reasonAfter(4, func() { tick(a, nil) }); why != "" {
		t.Errorf("after 200 ms of silence: %q", why)
	}
	if why := reasonAfter(4, func() { tick(a, nil); tick(b, a) }); why == "" {
		t.Error("no reason is given for a peer that has echoed nothing for longer than a lease")
	}
}
