package clientpath

import (
	"context"
	"sync"
	"time"
)

// A switch with ARP inspection shuts a port that sends more than 15 ARP frames in a second. A
// question takes two frames, and a third one if it is answered. These limits leave room for
// the kernel's own frames.
const (
	questionGap = 400 * time.Millisecond

	// Servers that have lately answered share one more question in each recheckGap, so that a
	// repair shows soon. Each of them gets several, since a frame may be lost.
	recheckGap = 2 * time.Second
	rechecks   = 3

	restIntervals = 5 // A server is not asked again for this many intervals of its check.
)

// An arpSchedule decides which runs may ask by ARP, and keeps the answers for the other runs.
// Each pair of a server and a virtual address gets one question in a cycle. The zero value is ready.
type arpSchedule struct {
	mu                         sync.Mutex
	pairs                      map[topic]*arpPair
	asked, rechecked, reviewed time.Time
}

type arpPair struct {
	answered, expires time.Time
	interval          time.Duration // It is that of the latest run.
	asking            bool          // A run has the turn.
	done              bool          // It has had its question in this cycle.
	claims            bool
	rechecks          int
}

func (p *arpPair) rests(now time.Time) bool {
	return now.Sub(p.answered) < restIntervals*p.interval
}

// tryTurn reports whether a run may ask now. Such a run must call finish. If it may not, known
// reports whether there is a recent answer.
func (s *arpSchedule) tryTurn(claim topic, interval time.Duration, now time.Time) (granted, known bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.pairs[claim]
	if p == nil {
		if p = new(arpPair); s.pairs == nil {
			s.pairs = map[topic]*arpPair{}
		}
		s.pairs[claim] = p
	}
	if expires := now.Add(watchIntervals*interval + recheckGap); expires.After(p.expires) {
		p.expires = expires
	}
	p.interval = interval
	s.reviewCycle(now)
	switch {
	case p.asking:
		return false, false
	case !p.done && !p.rests(now) && now.Sub(s.asked) >= questionGap:
		s.asked, p.done = now, true
	case p.rechecks > 0 && now.Sub(s.rechecked) >= recheckGap:
		s.rechecked = now
	default:
		return false, p.rests(now)
	}
	p.asking, p.rechecks = true, max(p.rechecks-1, 0)
	return true, false
}

// reviewCycle forgets the pairs that no run asks for any more, and begins the next cycle when
// all others have had their question. A claim is kept for longer, since slow runs must not end it.
func (s *arpSchedule) reviewCycle(now time.Time) {
	if now.Sub(s.reviewed) < questionGap {
		return
	}
	s.reviewed = now
	complete := true
	for claim, p := range s.pairs {
		if overdue := now.Sub(p.expires); overdue <= 0 {
			complete = complete && (p.done || p.rests(now))
		} else if !p.asking && (!p.claims || overdue > time.Hour) {
			delete(s.pairs, claim)
		}
	}
	if complete {
		for _, p := range s.pairs {
			p.done = false
		}
	}
}

// awaitTurn is for a run that will not be repeated. It waits until the run may ask, or until
// another run has the answer.
func (s *arpSchedule) awaitTurn(ctx context.Context, claim topic, interval time.Duration) (granted bool) {
	for {
		if granted, known := s.tryTurn(claim, interval, time.Now()); granted || known {
			return granted
		}
		select {
		case <-ctx.Done():
			return false
		case <-time.After(questionGap / 4):
		}
	}
}

// finish ends a turn. A run that could not complete its question leaves the last answer.
func (s *arpSchedule) finish(claim topic, completed, claims bool, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.pairs[claim]
	if p.asking = false; completed {
		p.answered, p.claims = now, claims
	}
}

// suspect notes an answer for the virtual address, even one that came too late for its run.
func (s *arpSchedule) suspect(claim topic) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.pairs[claim]; p != nil {
		p.rechecks = rechecks
	}
}

// claims reports whether the server claimed the address at its last question.
func (s *arpSchedule) claims(claim topic) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.pairs[claim]
	return p != nil && p.claims
}
