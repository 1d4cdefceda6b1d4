package peer

import (
	"cmp"
	"context"
	"slices"
	"time"

	"saru/conntable"
)

// joinSourceDelay is how long a joiner listens before it chooses the peer to pull from. All
// peers answer its first heartbeat at once.
const joinSourceDelay = 100 * time.Millisecond

// hasJoined reports whether joined is closed.
func (s *Session) hasJoined() bool {
	select {
	case <-s.joined:
		return true
	default:
		return false
	}
}

// chooseJoinSourceLocked keeps or chooses the peer that a joiner pulls from: the least
// loaded synced peer. If there is none, the joiner pulls from all peers.
func (s *Session) chooseJoinSourceLocked(now time.Time) {
	if p := s.joinSource; p != nil && s.isTrusted(p, now) && p.isUp(now) && p.synced && p.pull.failures < maxPullFailures && (p.pull.done || !p.pull.isIdle()) {
		return
	}
	s.joinSource = nil
	for _, p := range s.peers {
		if s.isTrusted(p, now) && p.isUp(now) && p.synced && p.pull.failures < maxPullFailures && (s.joinSource == nil || p.compareAsSource(s.joinSource) < 0) {
			s.joinSource = p
		}
	}
	if s.joinSource != nil {
		s.log.Info("joining", "from", s.joinSource.name, "connections", s.joinSource.connections)
	}
}

// compareAsSource orders peers by how good they are to pull from, best first: verified peers,
// then those that serve fewer streams, then those that announce fewer records.
func (p *peerState) compareAsSource(q *peerState) int {
	return cmp.Or(cmp.Compare(boolByte(q.verified), boolByte(p.verified)), cmp.Compare(p.streams, q.streams), cmp.Compare(p.rate, q.rate), cmp.Compare(p.name, q.name))
}

// startPulls starts those pulls that are wanted and due.
func (s *Session) startPulls(ctx context.Context, now time.Time) (next time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	joining := !s.hasJoined()
	if joining {
		if wait := s.startedAt.Add(joinSourceDelay); now.Before(wait) {
			return wait
		}
		s.chooseJoinSourceLocked(now)
		if s.joinSource != nil && s.joinSource.pull.done {
			// This covers peers that were first heard after that pull.
			s.cancelRedundantPullsLocked(s.joinSource)
		}
	}
	for _, p := range s.peers {
		if p.pull.state != pullDue || !p.isUp(now) || s.activePulls >= maxPulls {
			continue
		}
		if joining && s.joinSource != nil && p != s.joinSource && p.synced {
			// The pull from joinSource covers this peer.
			continue
		}
		if p.pull.notBefore.After(now) {
			next = earlier(next, p.pull.notBefore)
			continue
		}
		p.pull.transition(startStream)
		// A pull from the beginning covers all abandoned gaps.
		p.pull.partial = p.pull.partial && p.pull.canResume()
		s.activePulls++
		t, st := p.pullTarget(), p.pull.progress
		s.tasks.Go(func() error { s.runPull(ctx, t, st); return nil })
	}
	return next
}

// runPull runs or resumes one pull, and records the result.
func (s *Session) runPull(ctx context.Context, target pullTarget, progress pullProgress) {
	if progress.mark != nil {
		s.log.Info("resuming an interrupted pull", "peer", target.name, "records", progress.recordsAtMark)
	}
	progress.records = progress.recordsAtMark
	before := progress.records
	err := s.pull(ctx, target, appendPull(nil, s.self, s.cfg.Node, progress.mark), &progress)
	now := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.wake()
	p := target.peer
	s.activePulls--
	obsolete := p.pull.isObsolete()
	p.pull.transition(endStream)
	p.pulled += progress.records - before
	p.received += progress.records - before
	s.signalPullEndedLocked()
	if p.boot != target.boot {
		// The peer has restarted, and beginRun has requested another pull.
		return
	}
	p.pull.err = err
	if err != nil {
		if !obsolete {
			p.pull.progress = progress
		}
		p.pull.failures++
		if progress.recordsAtMark > before {
			// The pull made progress, so the backoff starts again.
			p.pull.failures = 1
		}
		p.pull.transition(wantPull)
		p.pull.notBefore = now.Add(min(minPullRetry<<min(p.pull.failures-1, 8), maxPullRetry))
		if ctx.Err() == nil {
			s.log.Warn("pull from a peer failed", "peer", target.name, "addr", target.addr, "failures", p.pull.failures, "err", err)
		}
		return
	}
	p.pull.failures, p.pull.progress = 0, pullProgress{}
	p.pull.backOff(now)
	if obsolete {
		// The next pull is already due.
		return
	}
	if p.pull.partial {
		p.pull.partial = false
		p.pull.transition(wantPull)
		if !s.hasJoined() && now.Sub(s.startedAt) < maxJoinWait {
			return
		}
	}
	p.pull.done = true
	if p.synced {
		p.table = tableCopied
	}
	p.gaps.dropUpTo(progress.highestSeq)
	p.clearGapTimersIfComplete()
	s.cancelRedundantPullsLocked(p)
	s.finishCatchUpsLocked(p)
	s.releaseReceiptRequestLocked(p)
	s.log.Info("pulled", "peer", target.name, "records", progress.records)
}

// cancelRedundantPullsLocked cancels a joiner's pulls from the other synced peers, which
// should have the same table as source. The digests verify that later.
func (s *Session) cancelRedundantPullsLocked(source *peerState) {
	if s.joinSource != source || s.hasJoined() {
		return
	}
	for _, p := range s.peers {
		if p != source && p.synced && !p.pull.done && !p.pull.isRunning() {
			p.pull.done = true
			p.pull.transition(cancelPull)
			s.finishCatchUpsLocked(p)
			s.releaseReceiptRequestLocked(p)
		}
	}
}

// finishJoin closes s.joined once the start period is over and no table is awaited. It reports
// whether the node has joined.
func (s *Session) finishJoin(now time.Time) bool {
	if s.hasJoined() {
		return true
	}
	if now.Sub(s.startedAt) < s.cfg.StartPeriod {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	var unverified []string
	for _, p := range s.peers {
		if (s.isTrusted(p, now) && p.isUp(now) && !p.pull.done || s.mustWaitFor(p, now)) && p.pull.failures < maxPullFailures {
			return false
		}
		if !s.isTrusted(p, now) && p.isUp(now) {
			unverified = append(unverified, p.name)
		}
	}
	if len(unverified) > 0 {
		s.unverifiedPeers.Add(uint64(len(unverified)))
		s.log.Warn("joined without peers that do not answer: they do not hear this node, or their datagrams are replayed", "peers", unverified)
	}
	close(s.joined)
	return true
}

// UnverifiedPeerCount returns how many peers this node joined without, because they answered
// none of its questions.
func (s *Session) UnverifiedPeerCount() uint64 { return s.unverifiedPeers.Load() }

// DifferingPeers returns the names of synced peers that may have records that we lack.
// Their newest digest differs from ours or is not compared yet, and no repair has
// fetched the difference.
func (s *Session) DifferingPeers() (names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	for _, p := range s.peers {
		if s.needsTableOf(p, now) && !p.repair.done && (p.digestsEqual == nil || !*p.digestsEqual) {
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
		if s.needsTableOf(p, now) && !p.pull.done && !p.repair.done && (p.digestsEqual == nil || !*p.digestsEqual) {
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
		if !p.isUp(now) || !p.synced {
			continue
		}
		if n++; p.digestsEqual == nil || !*p.digestsEqual {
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
		if !p.isUp(now) || !p.synced {
			return true
		}
	}
	return false
}

// IsAuthorStillUp reports whether the node that made v is a live peer, and has not restarted
// since it made v.
func (s *Session) IsAuthorStillUp(v conntable.Version) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.peers[v.Node]
	return p != nil && p.isUp(time.Now()) && p.incarnation <= v.Clock
}

// NextComparison returns a channel that is closed at the next comparison of digests.
func (s *Session) NextComparison() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.compared
}
