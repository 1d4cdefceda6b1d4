package engine

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/rawsys"
	"saru/membership"
	"saru/partition"
)

// Who was suspended closes its share at once, and joins anew.
func TestSuspendedClosesItsShare(t *testing.T) {
	p := newPair(t)
	p.serving(t)
	e := p.engines[0]
	var slept time.Duration
	e.sleep = rawsys.SuspendClock{Read: func(clock int32) time.Duration {
		if clock == unix.CLOCK_BOOTTIME {
			return slept
		}
		return 0
	}}
	p.beat()
	if s := e.core.Snapshot(e.now()); s.Open.Empty() {
		t.Fatalf("it serves nothing: %+v", s)
	}
	slept = time.Minute
	e.nextTick = 0
	e.turn()
	if s := e.core.Snapshot(e.now()); s.Open != (partition.Set{}) || s.State == membership.Ready {
		t.Errorf("after a suspension it is %v and has %v open", s.State, s.Open)
	}
}
