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
	// mismatchesBeforeRepair is the number of consecutive differing digests after which a node
	// fetches the differing slices from the peer.
	mismatchesBeforeRepair = 3
	// maxExcusedMismatches is the number of consecutive differing digests after which a node
	// stops waiting for the peer to fetch first, and repairs its own table.
	maxExcusedMismatches = 12
	minRepairInterval    = 10 * time.Second
	maxRepairInterval    = 5 * time.Minute
)

// A peerRepair tracks the repairs from one peer: the transfers of those slices of its table
// whose digests differ from ours.
type peerRepair struct {
	notBefore time.Time
	backoff   time.Duration
	// done is set once a repair from this run of the peer has completed.
	done     bool
	attempts uint64
	// completed counts the attempts that have succeeded.
	completed uint64
	// recordsFetched counts the records that repairs have received.
	recordsFetched uint64
}

// errUnknownHorizon refuses a repair whose horizon this node has no digests for.
var errUnknownHorizon = errors.New("it has no digests of that horizon")

// A sliceDigestHistory holds the slice digests of the newest horizons.
type sliceDigestHistory [4]struct {
	horizon uint64
	digests conntable.Digests
}

func (s *sliceDigestHistory) set(horizon uint64, d *conntable.Digests) {
	if s[0].horizon != horizon {
		copy(s[1:], s[:])
	}
	s[0].horizon, s[0].digests = horizon, *d
}

// at returns a copy of the digests at horizon, or nil if they are no longer kept.
func (s *sliceDigestHistory) at(horizon uint64) *conntable.Digests {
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
	s.ownDigestSums.set(horizon, d.Sum())
	s.ownSliceDigests.set(horizon, d)
	for _, p := range s.peers {
		s.compareDigestsLocked(p)
	}
}

// signalDigestsComparedLocked wakes the goroutines that wait for a comparison.
func (s *Session) signalDigestsComparedLocked() {
	close(s.digestsCompared)
	s.digestsCompared = make(chan struct{})
}

func (s *Session) compareDigestsLocked(p *peerState) {
	h, equal := s.ownDigestSums.compare(&p.digests)
	again := h == p.comparedHorizon
	hasSameResult := p.digestsEqual != nil && *p.digestsEqual == equal
	if h == 0 || h < p.comparedHorizon || again && hasSameResult {
		return
	}
	p.digestsEqual, p.comparedHorizon = &equal, h
	s.signalDigestsComparedLocked()
	if equal {
		if p.pull.done && p.synced {
			p.tableCopy = peerTableCopied
		}
		p.digestMismatches = 0
		p.excusedMismatches = 0
		p.repair.backoff = 0
		if !p.repair.notBefore.IsZero() {
			p.repair.notBefore = earlier(p.repair.notBefore, time.Now().Add(minRepairInterval))
		}
		return
	}
	if again {
		return
	}
	p.digestMismatches++
	if p.digestMismatches >= mismatchesBeforeRepair && p.synced && s.hasJoined() {
		s.wake()
	}
}

// hasEqualDigests is false before the first comparison.
func (p *peerState) hasEqualDigests() bool { return p.digestsEqual != nil && *p.digestsEqual }

// resetMismatches restarts the count of differing digests with p. It is called when this node
// fetches from another peer with the same table as p, which may remove the difference.
func (p *peerState) resetMismatches() { p.digestMismatches, p.excusedMismatches = 0, 0 }

// startRepairs begins to fetch the differing slices from each peer whose digest has differed
// from ours for long enough. It returns when the next postponed repair may start.
func (s *Session) startRepairs(ctx context.Context, now time.Time) (next time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.peers {
		if p.digestMismatches < mismatchesBeforeRepair || !p.pull.isIdle() || !p.isUp(now) || !p.synced || !s.hasJoined() || s.streamsBeingRead >= maxConcurrentStreams {
			continue
		}
		if s.isFetchingSameTableLocked(p) || s.isRepairFutile(p) {
			p.resetMismatches()
			continue
		}
		if s.shouldPeerRepairFirstLocked(p, now) {
			p.excusedMismatches = p.digestMismatches
		}
		if p.digestMismatches-p.excusedMismatches < mismatchesBeforeRepair && p.digestMismatches < maxExcusedMismatches {
			continue
		}
		if p.repair.notBefore.After(now) {
			next = earlier(next, p.repair.notBefore)
			continue
		}
		d := s.ownSliceDigests.at(p.comparedHorizon)
		if d == nil {
			// Our digests at that horizon are no longer kept. Wait for the next comparison,
			// which has a newer horizon.
			continue
		}
		p.repair.backoff = min(max(2*p.repair.backoff, minRepairInterval), maxRepairInterval)
		p.repair.notBefore = now.Add(p.repair.backoff)
		p.pull.transition(eventStreamStarted)
		s.streamsBeingRead++
		t, h := p.pullTarget(), p.comparedHorizon
		s.tasks.Go(func() error { s.runRepair(ctx, t, h, d); return nil })
	}
	return next
}

// SetShedding tells the session, and through it the peers, whether this node's table lacks records
// because it is full. Differing digests then start no repair, in either direction.
func (s *Session) SetShedding(v bool) { s.isShedding.Store(v) }

// isRepairFutile reports whether the tables would differ again after a repair from p.
func (s *Session) isRepairFutile(p *peerState) bool {
	// A joining node may have skipped its pull from p, and then needs one repair.
	hasCopy := s.synced.Load() || p.pull.done || p.repair.done
	return hasCopy && (p.isShedding || s.isShedding.Load())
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

// shouldPeerRepairFirstLocked reports whether p should fetch the differences from us before we
// fetch from p. It should if more nodes match our table than p's, or in a tie if ours is
// larger. A node that is not synced never waits for p.
func (s *Session) shouldPeerRepairFirstLocked(p *peerState, now time.Time) bool {
	if !s.synced.Load() {
		return false
	}
	ours, theirs := 1, 1
	for _, q := range s.peers {
		switch {
		case q == p || !q.isUp(now) || !q.synced:
		case q.digests.matches(&s.ownDigestSums):
			ours++
		case q.digests.matches(&p.digests):
			theirs++
		}
	}
	return ours > theirs || ours == theirs && s.announcedConnCount.Load() > p.connections
}

// runRepair runs one repair, and records the result.
func (s *Session) runRepair(ctx context.Context, t pullTarget, horizon uint64, d *conntable.Digests) {
	var st pullProgress
	err := s.pull(ctx, t, appendRepairRequest(nil, s.ownID, s.cfg.Node, horizon, d), &st)
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.wake()
	p := t.peer
	s.streamsBeingRead--
	p.pull.transition(eventStreamEnded)
	p.recordsReceived += st.receivedRecords
	s.signalPullEndedLocked()
	if p.bootID != t.bootID {
		return
	}
	p.repair.attempts++
	p.repair.recordsFetched += st.receivedRecords
	s.finishCatchUpsLocked(p)
	s.releaseReceiptRequestLocked(p)
	if err != nil && ctx.Err() == nil {
		s.log.Warn("table repair failed", "peer", t.name, "addr", t.addr, "err", err)
		return
	}
	p.repair.done = true
	p.repair.completed++
	s.signalDigestsComparedLocked()
	for _, q := range s.peers {
		if q != p && q.digests.matches(&p.digests) {
			// q has the same table as p, so the records from p should remove the difference to
			// q too.
			q.resetMismatches()
		}
	}
	s.log.Info("tables differed, slices exchanged", "peer", t.name, "records", st.receivedRecords)
}

// appendRepairRequest makes the first frame of a stream that asks for the records of
// the slices that differ from d.
func appendRepairRequest(b []byte, self conntable.NodeID, name string, horizon uint64, d *conntable.Digests) []byte {
	b = appendHeader(b, typeRepairRequest, self)
	b = append(append(b, byte(len(name))), name...)
	b = binary.BigEndian.AppendUint64(b, horizon)
	for _, v := range d {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	return b
}

// parseRepairRequest reads the rest of a repair request, and returns the slices in which
// this node differs.
func (s *Session) parseRepairRequest(c *reader) (*conntable.Slices, error) {
	horizon := c.Uint64()
	var theirs conntable.Digests
	for i := range theirs {
		theirs[i] = c.Uint64()
	}
	if c.Failed() {
		return nil, errMalformed
	}
	s.mu.Lock()
	ours := s.ownSliceDigests.at(horizon)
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
