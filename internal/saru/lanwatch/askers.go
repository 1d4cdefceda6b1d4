package lanwatch

import (
	"fmt"
	"net"
	"net/netip"
	"sync"
	"time"
)

const (
	// Requests belong to one series if they are at most maxRetryPause apart. Linux retries after a second.
	maxRetryPause = 2500 * time.Millisecond
	// Requests within minRetryPause count as one, since a switch may have queued or doubled them.
	minRetryPause = 300 * time.Millisecond
	// These are the numbers of the request in a series that gets the own MAC. Linux gives up after three.
	usualTurn, suspectTurn = 3, 2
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
	// isSuspect means that the series before has ended at the first answer with the own MAC.
	isSuspect bool
}

func (s requestSeries) ownMACTurn() int {
	if s.isSuspect {
		return suspectTurn
	}
	return usualTurn
}

// An askerTable serves the hosts that do not take the shared MAC, by their own choice or because of a
// filter that no sample meets. Such a host asks again, and then gets the master's own MAC, which is
// always valid in mode auto.
//
// A scanner or a deaf host also asks again, but equally often whatever the answer is. So only a host
// that stops at the own MAC in two series, at different turns, counts against flooding.
//
// The zero value is ready, and safe for concurrent use.
type askerTable struct {
	mu            sync.Mutex
	seriesByAsker map[asker]requestSeries
	// watched is a suspect that has just got the own MAC, or the zero value.
	watched asker
}

// noteRequest records a request, and reports whether its answer must name the own MAC.
func (t *askerTable) noteRequest(now time.Time, a asker) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	s, isKnown := t.seriesByAsker[a]
	if t.seriesByAsker == nil || !isKnown && len(t.seriesByAsker) >= maxAskers {
		t.seriesByAsker = map[asker]requestSeries{}
	}
	switch pause := now.Sub(s.lastAt); {
	case pause > maxRetryPause:
		s = requestSeries{count: 1, lastAt: now, isSuspect: s.count == s.ownMACTurn()}
	case pause >= minRetryPause:
		s.count++
		s.lastAt = now
	}
	t.seriesByAsker[a] = s
	if s.isSuspect && s.count == suspectTurn && t.watched == (asker{}) {
		t.watched = a
	}
	// The turn recurs, because that answer may be lost.
	return s.count%s.ownMACTurn() == 0
}

// takeRefusal describes a host that was found to need the own MAC since the last call, or returns "".
func (t *askerTable) takeRefusal(now time.Time) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	a := t.watched
	switch s := t.seriesByAsker[a]; {
	case s.count != suspectTurn:
		t.watched = asker{}
	case now.Sub(s.lastAt) > maxRetryPause:
		t.watched = asker{}
		return fmt.Sprintf("the host %v does not take the shared MAC for %v", net.HardwareAddr(a.mac[:]), a.vip)
	}
	return ""
}
