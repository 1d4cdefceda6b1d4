package engine

import (
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/syncd/source"
)

// A monotonicClock reads the kernel's CLOCK_MONOTONIC, the clock of events' timestamps. It
// holds one moment both as a time and as a reading of that clock.
type monotonicClock struct {
	baseTime  time.Time
	baseNanos uint64
}

func newMonotonicClock() monotonicClock {
	offset := timeNamespaceOffset()
	var ts unix.Timespec
	// The call cannot fail for this clock.
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts)
	return monotonicClock{time.Now(), uint64(ts.Nano() - offset)}
}

// timeNamespaceOffset returns the nanoseconds that a container's clock is ahead of the kernel's
// (time_namespaces(7)). A kernel without the file has no offsets.
func timeNamespaceOffset() int64 {
	var s, ns int64
	text, _ := os.ReadFile("/proc/self/timens_offsets")
	fmt.Sscanf(string(text), "monotonic %d %d", &s, &ns)
	return s*1e9 + ns
}

// toTime converts a reading of the clock to a time.
func (m *monotonicClock) toTime(ns uint64) time.Time {
	return m.baseTime.Add(time.Duration(ns - m.baseNanos))
}

// toStamp is the reverse of toTime.
func (m *monotonicClock) toStamp(t time.Time) uint64 { return m.baseNanos + uint64(t.Sub(m.baseTime)) }

// now returns the current value of CLOCK_MONOTONIC in nanoseconds.
func (m *monotonicClock) now() uint64 { return m.baseNanos + uint64(time.Since(m.baseTime)) }

// ageMirrorAfterSuspend shortens the remaining time of all mirrored entries by the time for
// which this machine was suspended, if it was. The machine's timers stood still, while other
// directors went on serving.
func (e *Engine) ageMirrorAfterSuspend() {
	if slept := e.suspendClock.SuspendedSinceLastCall(); slept > 0 {
		now := time.Now()
		e.mirror.NoteSuspend(slept)
		e.resumedFromSuspendAt.Store(&now)
		e.log.Warn("this machine was suspended: connections have that much less time left", "for", slept)
	}
}

// isIdleSinceSuspend reports whether the kernel's entry k may have been idle since before
// this machine was suspended. Its deadline is then too late by the length of the
// suspension, and must not be announced.
func (e *Engine) isIdleSinceSuspend(k *source.Entry) bool {
	woke := e.resumedFromSuspendAt.Load()
	return woke != nil && k.Timeout-k.Remaining >= time.Since(*woke)
}
