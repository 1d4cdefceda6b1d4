package engine

import (
	"math"
	"sync"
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
	// From minOwnRate on, the peers' new connections count as load too. Below it, a director has
	// less than one event for each reading of an open window, and nothing to gather.
	minOwnRate = 25
	// maxNewConnAge tells a peer's new connection from an old one that a pull or a repair brings.
	// It is above the longest window.
	maxNewConnAge = 2 * time.Second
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

// A peerLoad estimates the rate of the new connections that the peers announce. It is safe for
// concurrent use.
type peerLoad struct {
	mu    sync.Mutex
	meter loadMeter
}

// add notes n new connections, and returns the rate.
func (l *peerLoad) add(n uint64) (perSecond float64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.meter.add(time.Now(), n)
}

// addToOwnRate returns the rate that decides the window. Every director pays for every datagram,
// so many directors that are each almost quiet make a busy cluster.
func (l *peerLoad) addToOwnRate(own float64) (perSecond float64) {
	if own < minOwnRate {
		return own
	}
	return own + l.add(0)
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
