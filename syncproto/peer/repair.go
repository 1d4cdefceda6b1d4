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
	unequalEnough = 3
	unequalMost   = 12 // from here on a node no longer lets the peer go first
	repairAgain   = 10 * time.Second
	repairMax     = 5 * time.Minute
)

// A peerRepair tracks the repairs from one peer.
type peerRepair struct {
	notBefore time.Time
	backoff   time.Duration
	done      bool // a repair from this run of the peer has completed
	count     uint64
	records   uint64 // received by repairs
}

// errHorizon says that the asked node has no digests of that moment.
var errHorizon = errors.New("it has no digests of that horizon")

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
		s.compareLocked(p)
	}
}

// comparedLocked wakes the goroutines that wait for a comparison.
func (s *Session) comparedLocked() {
	close(s.compared)
	s.compared = make(chan struct{})
}

func (s *Session) compareLocked(p *peerState) {
	h, equal := s.digests.compare(&p.digests)
	if h == 0 || h < p.equalH || h == p.equalH && p.equal != nil && *p.equal == equal {
		return
	}
	again := h == p.equalH
	p.equal, p.equalH = &equal, h
	s.comparedLocked()
	if equal {
		if p.pull.done && p.synced {
			p.table = tableCopied
		}
		p.unequal, p.yielded, p.repair.backoff = 0, 0, 0
		if !p.repair.notBefore.IsZero() {
			p.repair.notBefore = earlier(p.repair.notBefore, time.Now().Add(repairAgain))
		}
		return
	}
	if again {
		return
	}
	if p.unequal++; p.unequal >= unequalEnough && p.synced && s.hasJoined() {
		s.wake()
	}
}

// recount restarts the count of differences with p, because a fetch from an equal
// peer may resolve them.
func (p *peerState) recount() { p.unequal, p.yielded = 0, 0 }

// startRepairs starts those repairs that are wanted and due.
func (s *Session) startRepairs(ctx context.Context, now time.Time) (next time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.peers {
		if p.unequal < unequalEnough || !p.pull.idle() || !p.up(now) || !p.synced || !s.hasJoined() || s.pulls >= maxPulls {
			continue
		}
		if s.fetchingLocked(p) {
			p.recount()
			continue
		}
		if s.yieldsLocked(p, now) {
			p.yielded = p.unequal
		}
		if p.unequal-p.yielded < unequalEnough && p.unequal < unequalMost {
			continue
		}
		if p.repair.notBefore.After(now) {
			next = earlier(next, p.repair.notBefore)
			continue
		}
		d := s.ownSlices.at(p.equalH)
		if d == nil {
			continue // the next comparison has a newer horizon
		}
		p.repair.backoff = min(max(2*p.repair.backoff, repairAgain), repairMax)
		p.repair.notBefore = now.Add(p.repair.backoff)
		p.pull.on(startStream)
		s.pulls++
		t, h := p.target(), p.equalH
		s.group.Go(func() error { s.runRepair(ctx, t, h, d); return nil })
	}
	return next
}

// fetchingLocked reports whether we are fetching from another peer with the same
// table as p.
func (s *Session) fetchingLocked(p *peerState) bool {
	for _, q := range s.peers {
		if q != p && q.pull.running() && q.digests.same(&p.digests) {
			return true
		}
	}
	return false
}

// yieldsLocked reports whether p should repair from us first. It should if more
// nodes match our table than p's, or in a tie if ours is larger. A node that is not
// synced never yields.
func (s *Session) yieldsLocked(p *peerState, now time.Time) bool {
	if !s.synced.Load() {
		return false
	}
	ours, theirs := 1, 1
	for _, q := range s.peers {
		switch {
		case q == p || !q.up(now) || !q.synced:
		case q.digests.same(&s.digests):
			ours++
		case q.digests.same(&p.digests):
			theirs++
		}
	}
	return ours > theirs || ours == theirs && s.connections.Load() > p.connections
}

// runRepair does one repair and notes how it went.
func (s *Session) runRepair(ctx context.Context, t pullTarget, horizon uint64, d *conntable.Digests) {
	var st pullProgress
	err := s.pull(ctx, t, appendRepair(nil, s.self, s.cfg.Node, horizon, d), &st)
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.wake()
	p := t.peer
	s.pulls--
	p.pull.on(endStream)
	p.received += st.records
	s.pullEndedLocked()
	if p.boot != t.boot {
		return
	}
	p.repair.count++
	p.repair.records += st.records
	s.caughtUpLocked(p)
	s.receiptLocked(p)
	if err != nil && ctx.Err() == nil {
		s.log.Warn("table repair failed", "peer", t.name, "addr", t.addr, "err", err)
		return
	}
	p.repair.done = true
	s.comparedLocked()
	for _, q := range s.peers {
		if q != p && q.digests.same(&p.digests) {
			q.recount() // the repair covered its table too
		}
	}
	s.log.Info("tables differed, slices exchanged", "peer", t.name, "records", st.records)
}

// appendRepair makes the first frame of a stream that asks for the records of
// the slices that differ from d.
func appendRepair(b []byte, self conntable.NodeID, name string, horizon uint64, d *conntable.Digests) []byte {
	b = appendHead(b, typeRepair, self)
	b = append(append(b, byte(len(name))), name...)
	b = binary.BigEndian.AppendUint64(b, horizon)
	for _, v := range d {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	return b
}

// parseRepair reads the rest of a repair request, and returns the slices in which
// this node differs.
func (s *Session) parseRepair(c *cursor) (*conntable.Slices, error) {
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
		return nil, errHorizon
	}
	diff := ours.Diff(&theirs)
	return &diff, nil
}
