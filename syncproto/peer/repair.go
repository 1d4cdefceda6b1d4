package peer

import (
	"context"
	"encoding/binary"
	"errors"
	"time"

	"saru/conntable"
)

// If two tables differ at three consecutive horizons, updates in flight cannot
// explain it. A node then sends the other its slice digests at one horizon, and
// receives all records of the slices that differ. Versions decide as usual. A
// repair that does not help is retried with exponential backoff.
//
// Usually one node lacks records that all others have, and fetches them from one
// peer. The others wait for that. They fetch from it only if the tables still
// differ later.
const (
	// mismatchesBeforeRepair is the number of consecutive differences that start a repair.
	mismatchesBeforeRepair = 3
	// From maxYieldedMismatches on, a node no longer lets the peer repair first.
	maxYieldedMismatches = 12
	minRepairInterval    = 10 * time.Second
	maxRepairInterval    = 5 * time.Minute
)

// A peerRepair tracks the repairs from one peer.
type peerRepair struct {
	notBefore time.Time
	backoff   time.Duration
	// done is set once a repair from this run of the peer has completed.
	done  bool
	count uint64
	// records counts the records that repairs have received.
	records uint64
}

// errUnknownHorizon refuses a repair whose horizon this node has no digests for.
var errUnknownHorizon = errors.New("it has no digests of that horizon")

// A sliceHistory holds the slice digests of the newest horizons.
type sliceHistory [4]struct {
	horizon uint64
	digests conntable.Digests
}

func (s *sliceHistory) set(horizon uint64, d *conntable.Digests) {
	if s[0].horizon != horizon {
		copy(s[1:], s[:])
	}
	s[0].horizon, s[0].digests = horizon, *d
}

// at returns the digests of a horizon, nil if there are none any more.
func (s *sliceHistory) at(horizon uint64) *conntable.Digests {
	for i := range s {
		if s[i].horizon == horizon && horizon != 0 {
			d := s[i].digests
			return &d
		}
	}
	return nil
}

// SetDigests publishes this node's digests at horizon (conntable.Table.Digests),
// and compares them with the peers'.
func (s *Session) SetDigests(horizon uint64, d *conntable.Digests) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.digests.set(horizon, d.Sum())
	s.ownSlices.set(horizon, d)
	for _, p := range s.peers {
		s.compareDigestsLocked(p)
	}
}

// signalComparedLocked wakes the goroutines that wait for a comparison.
func (s *Session) signalComparedLocked() {
	close(s.compared)
	s.compared = make(chan struct{})
}

func (s *Session) compareDigestsLocked(p *peerState) {
	h, equal := s.digests.compare(&p.digests)
	if h == 0 || h < p.comparedHorizon || h == p.comparedHorizon && p.digestsEqual != nil && *p.digestsEqual == equal {
		return
	}
	again := h == p.comparedHorizon
	p.digestsEqual, p.comparedHorizon = &equal, h
	s.signalComparedLocked()
	if equal {
		if p.pull.done && p.synced {
			p.table = tableCopied
		}
		p.mismatches, p.yieldedMismatches, p.repair.backoff = 0, 0, 0
		if !p.repair.notBefore.IsZero() {
			p.repair.notBefore = earlier(p.repair.notBefore, time.Now().Add(minRepairInterval))
		}
		return
	}
	if again {
		return
	}
	if p.mismatches++; p.mismatches >= mismatchesBeforeRepair && p.synced && s.hasJoined() {
		s.wake()
	}
}

// resetMismatches restarts the count of differences with p, because a fetch from an equal
// peer may resolve them.
func (p *peerState) resetMismatches() { p.mismatches, p.yieldedMismatches = 0, 0 }

// startRepairs starts those repairs that are wanted and due.
func (s *Session) startRepairs(ctx context.Context, now time.Time) (next time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.peers {
		if p.mismatches < mismatchesBeforeRepair || !p.pull.isIdle() || !p.isUp(now) || !p.synced || !s.hasJoined() || s.activePulls >= maxPulls {
			continue
		}
		if s.isFetchingSameTableLocked(p) {
			p.resetMismatches()
			continue
		}
		if s.shouldYieldRepairLocked(p, now) {
			p.yieldedMismatches = p.mismatches
		}
		if p.mismatches-p.yieldedMismatches < mismatchesBeforeRepair && p.mismatches < maxYieldedMismatches {
			continue
		}
		if p.repair.notBefore.After(now) {
			next = earlier(next, p.repair.notBefore)
			continue
		}
		d := s.ownSlices.at(p.comparedHorizon)
		if d == nil {
			// The next comparison will have a newer horizon.
			continue
		}
		p.repair.backoff = min(max(2*p.repair.backoff, minRepairInterval), maxRepairInterval)
		p.repair.notBefore = now.Add(p.repair.backoff)
		p.pull.transition(startStream)
		s.activePulls++
		t, h := p.pullTarget(), p.comparedHorizon
		s.tasks.Go(func() error { s.runRepair(ctx, t, h, d); return nil })
	}
	return next
}

// isFetchingSameTableLocked reports whether we are fetching from another peer with the same
// table as p.
func (s *Session) isFetchingSameTableLocked(p *peerState) bool {
	for _, q := range s.peers {
		if q != p && q.pull.isRunning() && q.digests.matches(&p.digests) {
			return true
		}
	}
	return false
}

// shouldYieldRepairLocked reports whether p should repair from us first. It should if more
// nodes match our table than p's, or in a tie if ours is larger. A node that is not
// synced never yields.
func (s *Session) shouldYieldRepairLocked(p *peerState, now time.Time) bool {
	if !s.synced.Load() {
		return false
	}
	ours, theirs := 1, 1
	for _, q := range s.peers {
		switch {
		case q == p || !q.isUp(now) || !q.synced:
		case q.digests.matches(&s.digests):
			ours++
		case q.digests.matches(&p.digests):
			theirs++
		}
	}
	return ours > theirs || ours == theirs && s.connections.Load() > p.connections
}

// runRepair runs one repair, and records the result.
func (s *Session) runRepair(ctx context.Context, t pullTarget, horizon uint64, d *conntable.Digests) {
	var st pullProgress
	err := s.pull(ctx, t, appendRepair(nil, s.self, s.cfg.Node, horizon, d), &st)
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.wake()
	p := t.peer
	s.activePulls--
	p.pull.transition(endStream)
	p.received += st.records
	s.signalPullEndedLocked()
	if p.boot != t.boot {
		return
	}
	p.repair.count++
	p.repair.records += st.records
	s.finishCatchUpsLocked(p)
	s.releaseReceiptRequestLocked(p)
	if err != nil && ctx.Err() == nil {
		s.log.Warn("table repair failed", "peer", t.name, "addr", t.addr, "err", err)
		return
	}
	p.repair.done = true
	s.signalComparedLocked()
	for _, q := range s.peers {
		if q != p && q.digests.matches(&p.digests) {
			// The repair has covered this peer's table too.
			q.resetMismatches()
		}
	}
	s.log.Info("tables differed, slices exchanged", "peer", t.name, "records", st.records)
}

// appendRepair makes the first frame of a stream that asks for the records of
// the slices that differ from d.
func appendRepair(b []byte, self conntable.NodeID, name string, horizon uint64, d *conntable.Digests) []byte {
	b = appendHeader(b, typeRepair, self)
	b = append(append(b, byte(len(name))), name...)
	b = binary.BigEndian.AppendUint64(b, horizon)
	for _, v := range d {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	return b
}

// parseRepair reads the rest of a repair request, and returns the slices in which
// this node differs.
func (s *Session) parseRepair(c *reader) (*conntable.Slices, error) {
	horizon := c.Uint64()
	var theirs conntable.Digests
	for i := range theirs {
		theirs[i] = c.Uint64()
	}
	if c.Failed() {
		return nil, errMalformed
	}
	s.mu.Lock()
	ours := s.ownSlices.at(horizon)
	s.mu.Unlock()
	if ours == nil {
		return nil, errUnknownHorizon
	}
	diff := ours.Diff(&theirs)
	return &diff, nil
}

// digestHistoryLen is how many horizons are remembered. It bounds the clock skew at
// which two nodes can still compare digests.
const digestHistoryLen = 6

// A digestHistory holds the newest digests of one table, by horizon.
type digestHistory [digestHistoryLen]struct{ horizon, sum uint64 }

func (d *digestHistory) set(horizon, sum uint64) {
	if d[0].horizon == horizon {
		d[0].sum = sum
		return
	}
	copy(d[1:], d[:digestHistoryLen-1])
	d[0].horizon, d[0].sum = horizon, sum
}

// compare compares d and e at the newest horizon that both have.
func (d *digestHistory) compare(e *digestHistory) (horizon uint64, equal bool) {
	for _, x := range d {
		for _, y := range e {
			if x.horizon != 0 && x.horizon == y.horizon && x.horizon > horizon {
				horizon, equal = x.horizon, x.sum == y.sum
			}
		}
	}
	return horizon, equal
}

// matches reports whether d and e are equal at the newest horizon that both have.
func (d *digestHistory) matches(e *digestHistory) bool {
	_, equal := d.compare(e)
	return equal
}
