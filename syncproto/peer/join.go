package peer

import (
	"cmp"
	"context"
	"slices"
	"time"

	"saru/conntable"
)

// sourceWait is how long a joiner listens before it chooses a source. All peers
// answer its first heartbeat at once.
const sourceWait = 100 * time.Millisecond

// hasJoined reports whether joined is closed.
func (s *Session) hasJoined() bool {
	select {
	case <-s.joined:
		return true
	default:
		return false
	}
}

// chooseSourceLocked keeps or chooses the peer that a joiner pulls from: the least
// loaded synced peer. If there is none, the joiner pulls from all peers.
func (s *Session) chooseSourceLocked(now time.Time) {
	if p := s.source; p != nil && s.believes(p, now) && p.up(now) && p.synced && p.pull.failures < pullPatience && (p.pull.done || !p.pull.idle()) {
		return
	}
	s.source = nil
	for _, p := range s.peers {
		if s.believes(p, now) && p.up(now) && p.synced && p.pull.failures < pullPatience && (s.source == nil || p.compareLoad(s.source) < 0) {
			s.source = p
		}
	}
	if s.source != nil {
		s.log.Info("joining", "from", s.source.name, "connections", s.source.connections)
	}
}

// compareLoad orders peers as sources, best first: proven peers, then fewer streams
// served, then fewer records announced.
func (p *peerState) compareLoad(q *peerState) int {
	return cmp.Or(cmp.Compare(boolByte(q.proven), boolByte(p.proven)), cmp.Compare(p.streams, q.streams), cmp.Compare(p.rate, q.rate), cmp.Compare(p.name, q.name))
}

// startPulls starts those pulls that are wanted and due.
func (s *Session) startPulls(ctx context.Context, now time.Time) (next time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	joining := !s.hasJoined()
	if joining {
		if wait := s.started.Add(sourceWait); now.Before(wait) {
			return wait
		}
		s.chooseSourceLocked(now)
		if s.source != nil && s.source.pull.done {
			s.coverLocked(s.source) // for peers first heard after that pull
		}
	}
	for _, p := range s.peers {
		if p.pull.state != pullDue || !p.up(now) || s.pulls >= maxPulls {
			continue
		}
		if joining && s.source != nil && p != s.source && p.synced {
			continue // covered by the source
		}
		if p.pull.notBefore.After(now) {
			next = earlier(next, p.pull.notBefore)
			continue
		}
		p.pull.on(startStream)
		p.pull.partial = p.pull.partial && p.pull.resumes() // a pull from the beginning covers everything
		s.pulls++
		t, st := p.target(), p.pull.progress
		s.group.Go(func() error { s.runPull(ctx, t, st); return nil })
	}
	return next
}

// runPull runs or resumes one pull, and records the result.
func (s *Session) runPull(ctx context.Context, t pullTarget, st pullProgress) {
	if st.mark != nil {
		s.log.Info("resuming an interrupted pull", "peer", t.name, "records", st.marked)
	}
	st.records = st.marked
	before := st.records
	err := s.pull(ctx, t, appendPull(nil, s.self, s.cfg.Node, st.mark), &st)
	now := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.wake()
	p := t.peer
	s.pulls--
	obsolete := p.pull.obsolete()
	p.pull.on(endStream)
	p.bulk += st.records - before
	p.received += st.records - before
	s.pullEndedLocked()
	if p.boot != t.boot {
		return // begin has arranged for another
	}
	p.pull.err = err
	if err != nil {
		if !obsolete {
			p.pull.progress = st
		}
		p.pull.failures++
		if st.marked > before {
			p.pull.failures = 1 // it made progress
		}
		p.pull.on(wantPull)
		p.pull.notBefore = now.Add(min(pullAgain<<min(p.pull.failures-1, 8), pullAgainMax))
		if ctx.Err() == nil {
			s.log.Warn("pull from a peer failed", "peer", t.name, "addr", t.addr, "failures", p.pull.failures, "err", err)
		}
		return
	}
	p.pull.failures, p.pull.progress = 0, pullProgress{}
	p.pull.rest(now)
	if obsolete {
		return // the next one is due
	}
	if p.pull.partial {
		p.pull.partial = false
		p.pull.on(wantPull)
		if !s.hasJoined() && now.Sub(s.started) < awaitMost {
			return
		}
	}
	p.pull.done = true
	if p.synced {
		p.table = tableCopied
	}
	p.gaps.forget(st.highest)
	p.noteFilled()
	s.coverLocked(p)
	s.caughtUpLocked(p)
	s.receiptLocked(p)
	s.log.Info("pulled", "peer", t.name, "records", st.records)
}

// coverLocked cancels a joiner's pulls from other synced peers, which should have
// the same table as its source. The digests verify that later.
func (s *Session) coverLocked(source *peerState) {
	if s.source != source || s.hasJoined() {
		return
	}
	for _, p := range s.peers {
		if p != source && p.synced && !p.pull.done && !p.pull.running() {
			p.pull.done = true
			p.pull.on(cancelPull)
			s.caughtUpLocked(p)
			s.receiptLocked(p)
		}
	}
}

// checkJoined closes joined when it is time, and reports whether it is closed.
func (s *Session) checkJoined(now time.Time) bool {
	if s.hasJoined() {
		return true
	}
	if now.Sub(s.started) < s.cfg.StartPeriod {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	var doubted []string
	for _, p := range s.peers {
		if (s.believes(p, now) && p.up(now) && !p.pull.done || s.awaits(p, now)) && p.pull.failures < pullPatience {
			return false
		}
		if !s.believes(p, now) && p.up(now) {
			doubted = append(doubted, p.name)
		}
	}
	if len(doubted) > 0 {
		s.doubted.Add(uint64(len(doubted)))
		s.log.Warn("joined without peers that do not answer: they do not hear this node, or their datagrams are replayed", "peers", doubted)
	}
	close(s.joined)
	return true
}

// UnverifiedPeerCount returns how many peers this node joined without, since they answered no
// question.
func (s *Session) UnverifiedPeerCount() uint64 { return s.doubted.Load() }

// DifferingPeers returns the names of synced peers that may have records that we lack.
// Their newest digest differs from ours or is not compared yet, and no repair has
// fetched the difference.
func (s *Session) DifferingPeers() (names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	for _, p := range s.peers {
		if s.matters(p, now) && !p.repair.done && (p.equal == nil || !*p.equal) {
			names = append(names, p.name)
		}
	}
	return names
}

// UnpulledPeers returns the names of synced peers whose table is unknown here. It was
// pulled neither from them nor from a peer with the same table.
func (s *Session) UnpulledPeers() (names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	for _, p := range s.peers {
		if s.matters(p, now) && !p.pull.done && !p.repair.done && (p.equal == nil || !*p.equal) {
			names = append(names, p.name)
		}
	}
	slices.Sort(names)
	return names
}

// MatchesSyncedPeers reports whether at least one live peer is synced, and the tables of all
// such peers equalled ours at the last comparison.
func (s *Session) MatchesSyncedPeers() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	now, n := time.Now(), 0
	for _, p := range s.peers {
		if !p.up(now) || !p.synced {
			continue
		}
		if n++; p.equal == nil || !*p.equal {
			return false
		}
	}
	return n > 0
}

// HasSilentOrUnsyncedPeer reports whether a known peer is silent or not synced.
func (s *Session) HasSilentOrUnsyncedPeer() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	for _, p := range s.peers {
		if !p.up(now) || !p.synced {
			return true
		}
	}
	return false
}

// IsAuthorStillUp reports whether v's node is a live peer that has not restarted since
// v.
func (s *Session) IsAuthorStillUp(v conntable.Version) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.peers[v.Node]
	return p != nil && p.up(time.Now()) && p.incarnation <= v.Clock
}

// NextComparison returns a channel that is closed at the next comparison of digests.
func (s *Session) NextComparison() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.compared
}
