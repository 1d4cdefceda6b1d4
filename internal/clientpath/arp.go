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
	// minQueryGap is the least time between two regular queries.
	minQueryGap = 400 * time.Millisecond

	// Servers that have recently answered for a virtual address share one more query in each
	// recheckGap, so that a fix shows soon. Each of them gets maxRechecks such queries, since
	// a frame may be lost.
	recheckGap  = 2 * time.Second
	maxRechecks = 3

	// cooldownIntervals is the wait before a server is queried again, in intervals of its check.
	cooldownIntervals = 5
)

// An arpSchedule decides which checks may send an ARP query, and keeps the answers for the
// other checks. Each pair of a server and a virtual address gets one query in a cycle. The
// zero value is ready.
type arpSchedule struct {
	mu    sync.Mutex
	pairs map[answerKey]*arpPair
	// These are the times of the last regular query, the last recheck and the last
	// reviewCycle.
	lastQueryAt, lastRecheckAt, lastReviewAt time.Time
}

// An arpPair is the state of the queries to one server about one virtual address.
type arpPair struct {
	answeredAt, expiresAt time.Time
	// interval is that of the check that ran last.
	interval time.Duration
	// querying is true while a check has the turn.
	querying bool
	// doneInCycle is true if the pair has had its query in this cycle.
	doneInCycle bool
	// claimed is true if the server answered the last query for the virtual address.
	claimed      bool
	rechecksLeft int
}

func (p *arpPair) isCoolingDown(now time.Time) bool {
	return now.Sub(p.answeredAt) < cooldownIntervals*p.interval
}

// tryTurn reports whether a check may send a query now. Such a check must call finishTurn. If
// it may not, known reports whether there is a recent answer.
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

// reviewCycle forgets the pairs that no check asks for any more, and begins the next cycle
// when all other pairs have had their query. A pair whose server claims the address is kept
// for longer, so that slow checks do not clear the fault.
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

// awaitTurn is for a check that will not be repeated. It waits until the check may send its
// query, or until another check has the answer.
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

// finishTurn ends a turn. If the query was not completed, the last answer stays in force.
func (s *arpSchedule) finishTurn(claim answerKey, completed, claims bool, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.pairs[claim]
	if p.querying = false; completed {
		p.answeredAt, p.claimed = now, claims
	}
}

// scheduleRechecks is called when a server answers for the virtual address, even if the answer
// came too late for its check.
func (s *arpSchedule) scheduleRechecks(claim answerKey) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.pairs[claim]; p != nil {
		p.rechecksLeft = maxRechecks
	}
}

// isClaimed reports whether the server claimed the address at its last query.
func (s *arpSchedule) isClaimed(claim answerKey) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.pairs[claim]
	return p != nil && p.claimed
}
