package clientpath

import (
	"context"
	"sync"
	"time"
)

// A switch with ARP inspection shuts a port that sends more than 15 ARP frames in a second. An
// ARP query takes two frames, and a third one if it is answered. These limits leave room for
// the kernel's own frames.
const (
	// minARPQueryGap is the least time between two regular ARP queries of this process.
	minQueryGap = 400 * time.Millisecond

	// A server that has wrongly answered ARP for a virtual address is queried again out of
	// turn, so that a fix shows soon. There is one such recheck in each arpRecheckGap for all
	// servers together. Each server gets maxARPRechecks of them, since a frame may be lost.
	recheckGap  = 2 * time.Second
	maxRechecks = 3

	// arpCooldownIntervals is the wait before a server gets another regular ARP query, in
	// intervals of its check.
	cooldownIntervals = 5
)

// An arpRateLimiter decides which path checks may send an ARP query, and keeps the results for
// the checks that may not. It works in cycles, in which each pair of a real server and a
// virtual address gets one query. The zero value is ready.
type arpSchedule struct {
	mu    sync.Mutex
	pairs map[answerKey]*arpPair
	// These are the times of the last regular query, the last recheck and the last
	// reviewCycle.
	lastQueryAt, lastRecheckAt, lastReviewAt time.Time
}

// An arpQueryState records the ARP queries to one real server about one virtual address.
type arpPair struct {
	answeredAt, expiresAt time.Time
	// checkInterval is the interval of the last check that asked to send this query.
	interval time.Duration
	// isQueryRunning is true from a successful tryStartQuery until finishQuery.
	querying bool
	// wasQueriedInCycle is true if the server has had its regular query in this cycle.
	doneInCycle bool
	// serverClaimsVIP is true if the server answered the last query for the virtual address.
	claimed      bool
	rechecksLeft int
}

func (p *arpPair) isCoolingDown(now time.Time) bool {
	return now.Sub(p.answeredAt) < cooldownIntervals*p.interval
}

// tryStartQuery reports whether a check may send an ARP query now. Such a check must call
// finishQuery. If it may not, known reports whether another check has a recent result.
func (s *arpSchedule) tryTurn(claim answerKey, interval time.Duration, now time.Time) (granted, known bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.pairs[claim]
	if p == nil {
		if p = new(arpPair); s.pairs == nil {
			s.pairs = map[answerKey]*arpPair{}
		}
		s.pairs[claim] = p
	}
	if expires := now.Add(watchIntervals*interval + recheckGap); expires.After(p.expiresAt) {
		p.expiresAt = expires
	}
	p.interval = interval
	s.reviewCycle(now)
	switch {
	case p.querying:
		return false, false
	case !p.doneInCycle && !p.isCoolingDown(now) && now.Sub(s.lastQueryAt) >= minQueryGap:
		s.lastQueryAt, p.doneInCycle = now, true
	case p.rechecksLeft > 0 && now.Sub(s.lastRecheckAt) >= recheckGap:
		s.lastRecheckAt = now
	default:
		return false, p.isCoolingDown(now)
	}
	p.querying, p.rechecksLeft = true, max(p.rechecksLeft-1, 0)
	return true, false
}

// expireAndAdvanceCycle forgets the servers that no check asks about any more, and begins the
// next cycle when all others have had their query. A server that claims the virtual address is
// remembered for an hour longer, so that checks with long intervals do not clear the fault.
func (s *arpSchedule) reviewCycle(now time.Time) {
	if now.Sub(s.lastReviewAt) < minQueryGap {
		return
	}
	s.lastReviewAt = now
	complete := true
	for claim, p := range s.pairs {
		if overdue := now.Sub(p.expiresAt); overdue <= 0 {
			complete = complete && (p.doneInCycle || p.isCoolingDown(now))
		} else if !p.querying && (!p.claimed || overdue > time.Hour) {
			delete(s.pairs, claim)
		}
	}
	if complete {
		for _, p := range s.pairs {
			p.doneInCycle = false
		}
	}
}

// waitToStartQuery waits until a check may send its ARP query, or until another check has the
// result. It is for a check that runs only once, and so cannot leave the query to a later run.
func (s *arpSchedule) awaitTurn(ctx context.Context, claim answerKey, interval time.Duration) (granted bool) {
	for {
		if granted, known := s.tryTurn(claim, interval, time.Now()); granted || known {
			return granted
		}
		select {
		case <-ctx.Done():
			return false
		case <-time.After(minQueryGap / 4):
		}
	}
}

// finishQuery records whether the server answered an ARP query for the virtual address. If the
// query was not completed, the previous result stays in force.
func (s *arpSchedule) finishTurn(claim answerKey, completed, claims bool, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.pairs[claim]
	if p.querying = false; completed {
		p.answeredAt, p.claimed = now, claims
	}
}

// scheduleRechecks gives a server extra ARP queries. It is called when the server answers ARP
// for the virtual address, even if the answer came too late for its check.
func (s *arpSchedule) scheduleRechecks(claim answerKey) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.pairs[claim]; p != nil {
		p.rechecksLeft = maxRechecks
	}
}

// serverClaimsVIP reports whether the server answered its last ARP query for the virtual
// address.
func (s *arpSchedule) isClaimed(claim answerKey) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.pairs[claim]
	return p != nil && p.claimed
}
