package engine

import (
	"time"

	"golang.org/x/sys/unix"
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
