package lanwatch

import (
	"net/netip"
	"sync"
	"time"
)

const (
	// Requests belong to one series if they are at most maxRetryPause apart. Linux retries after a second.
	maxRetryPause = 2500 * time.Millisecond
	// Requests within minRetryPause count as one, since a switch may have queued or doubled them.
	minRetryPause = 300 * time.Millisecond
	// ownMACTurn is the number of the request in a series that gets the own MAC. Linux gives up after three.
	ownMACTurn = 3
	// maxAskers bounds an askerTable.
	maxAskers = 4096
)

// An asker is a host that asks for one virtual address.
type asker struct {
	mac [6]byte
	vip netip.Addr
}

// A requestSeries describes an asker's latest requests.
type requestSeries struct {
	count  int
	lastAt time.Time
}

// An askerTable serves the hosts that do not take the shared MAC, by their own choice or because of a
// filter that no sample meets. Such a host asks again, and then gets the master's own MAC, which is
// always valid in mode auto.
//
// A scanner, a monitor or a deaf host also asks again, so requests never count against flooding.
//
// The zero value is ready, and safe for concurrent use.
type askerTable struct {
	mu            sync.Mutex
	seriesByAsker map[asker]requestSeries
}

// noteRequest records a request, and reports whether its answer must name the own MAC.
func (t *askerTable) noteRequest(now time.Time, a asker, isToSharedMAC bool) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if isToSharedMAC {
		// The host has evidently taken that MAC.
		delete(t.seriesByAsker, a)
		return false
	}
	s, isKnown := t.seriesByAsker[a]
	lacksRoom := !isKnown && len(t.seriesByAsker) >= maxAskers
	if t.seriesByAsker == nil || lacksRoom {
		t.seriesByAsker = map[asker]requestSeries{}
	}
	switch pause := now.Sub(s.lastAt); {
	case pause > maxRetryPause:
		s = requestSeries{count: 1, lastAt: now}
	case pause >= minRetryPause:
		s.count++
		s.lastAt = now
	}
	t.seriesByAsker[a] = s
	// The turn recurs, because that answer may be lost.
	return s.count%ownMACTurn == 0
}
