package engine

import (
	"math"
	"time"
)

const (
	// loadMemory is the time constant of the average rate of new connections. A burst of n
	// connections on an idle director counts as a rate of n/loadMemory.
	loadMemory = 250 * time.Millisecond
	// Above quietRate new connections a second, the window grows by windowPerRate for each
	// further one. It reaches minWindow at 230 a second, or with a burst of 58, and 50 ms at 500.
	quietRate     = 200
	windowPerRate = time.Millisecond / 6
	// minWindow is the shortest window. A shorter one would save nothing over sendBatchWindow.
	minWindow = 5 * time.Millisecond
	// maxPollInterval keeps the BPF programs' ring from filling up within a long window.
	maxPollInterval = 100 * time.Millisecond
)

// A loadMeter estimates the rate of new connections, as an exponential moving average. The zero
// loadMeter is idle.
type loadMeter struct {
	perSecond float64
	updatedAt time.Time
}

// add notes n new connections since the last call, and returns the rate.
func (m *loadMeter) add(now time.Time, n uint64) (perSecond float64) {
	m.perSecond = m.perSecond*math.Exp(-float64(now.Sub(m.updatedAt))/float64(loadMemory)) + float64(n)/loadMemory.Seconds()
	m.updatedAt = now
	return m.perSecond
}

// windowFor returns how long an update may wait at this rate of new connections: 0 on a quiet
// director, and never more than limit.
func windowFor(perSecond float64, limit time.Duration) time.Duration {
	window := time.Duration(min(float64(limit), (perSecond-quietRate)*float64(windowPerRate)))
	if window < minWindow {
		return 0
	}
	return window
}

// splitWindow divides a window into the interval at which events are read and sent, and the age
// at which a held connection is released. A connection is thus sent before it is four fifths of
// the window old. The last fifth is for late timers, and for the work itself.
func splitWindow(window time.Duration) (interval, hold time.Duration) {
	interval = min(window*2/5, maxPollInterval)
	return interval, window*4/5 - interval
}
