package engine

import (
	"time"

	"golang.org/x/sys/unix"

	"saru/conntable"
)

// A monotonic reads CLOCK_MONOTONIC, the clock of the module's timestamps.
type monotonic struct {
	at time.Time
	ns uint64
}

func newMonotonic() monotonic {
	var ts unix.Timespec
	// It cannot fail with this clock.
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts)
	return monotonic{time.Now(), uint64(ts.Nano())}
}

// now returns the clock's reading.
func (m *monotonic) now() uint64 { return m.ns + uint64(time.Since(m.at)) }

// versionAt converts a module timestamp to a version: the cluster's clock at that
// time. So events from two CPUs may arrive in any order, and a delayed event does
// not outrank a peer's later update.
func (e *Engine) versionAt(stamp uint64) conntable.Version {
	now := e.clock.Now()
	age := uint64(0)
	if mono := e.mono.now(); mono > stamp {
		age = (mono - stamp) / uint64(time.Microsecond)
	}
	return conntable.Version{Clock: max(e.runStart.Load(), now-min(age, now)), Node: e.self}
}
