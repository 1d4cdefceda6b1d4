package peer

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"time"

	"saru/conntable"
)

// joinSourceDelay is how long a starting node listens before it chooses the peer to pull the
// table from. That is enough, because all peers answer its first heartbeat at once.
const joinSourceDelay = 100 * time.Millisecond

// hasJoined reports whether this node has finished fetching its peers' tables at start (see
// Joined).
func (s *Session) hasJoined() bool {
	select {
	case <-s.joined:
		return true
	default:
		return false
	}
}

// chooseJoinSourceLocked keeps or chooses the peer from which a starting node pulls the table:
// the least loaded synced peer. If there is none, the node pulls from all peers.
func (s *Session) chooseJoinSourceLocked(now time.Time) {
	before := s.joinSource
	// A source that has refused may be serving other starting nodes, so another is tried at once.
	if before != nil && s.mayBeJoinSource(before, now) {
		isPulling := !before.pull.isIdle() && !before.pull.wasRefused()
		if before.pull.done || isPulling {
			return
		}
	}
	s.joinSource = nil
	for _, p := range s.peers {
		if s.mayBeJoinSource(p, now) && (s.joinSource == nil || p.compareAsPullSource(s.joinSource) < 0) {
			s.joinSource = p
		}
	}
	if s.joinSource != nil && s.joinSource != before {
		s.log.Info("joining", "from", s.joinSource.name, "connections", s.joinSource.connections)
	}
}

func (s *Session) mayBeJoinSource(p *peerState, now time.Time) bool {
	return s.isTrusted(p, now) && p.isUp(now) && p.synced && p.pull.consecutiveFailures < maxPullFailures
}

// compareAsPullSource orders peers by how good they are to pull from, best first: verified peers,
// then those whose pulls have failed less often, then those that serve fewer streams, then
// those that announce fewer records.
func (p *peerState) compareAsPullSource(q *peerState) int {
	return cmp.Or(cmp.Compare(boolByte(q.verified), boolByte(p.verified)), cmp.Compare(p.pull.consecutiveFailures, q.pull.consecutiveFailures),
		cmp.Compare(p.streamsServed, q.streamsServed), cmp.Compare(p.recordsPerSecond, q.recordsPerSecond), cmp.Compare(p.name, q.name))
}

// startPulls begins to fetch the table of each live peer for which a pull is due, up to
// maxConcurrentStreams. It returns when the next postponed pull may start.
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
			// Peers that were first heard after the pull from joinSource need no pull either.
			s.cancelRedundantPullsLocked(s.joinSource)
		}
	}
	needsOnlySource := joining && s.needsOnlyJoinSourceLocked()
	for _, p := range s.peers {
		if p.pull.state != pullDue || !p.isUp(now) || s.streamsBeingRead >= maxConcurrentStreams {
			continue
		}
		hasOtherSource := joining && s.joinSource != nil && p != s.joinSource
		acceptsOffer := needsOnlySource && p.announceOffer == announceOfferUnused
		if hasOtherSource && (p.synced || acceptsOffer) {
			// Synced peers have the same table, so the pull from joinSource is enough.
			continue
		}
		if s.awaitsCommonPullLocked(p, now) {
			continue
		}
		if p.pull.notBefore.After(now) {
			next = earlier(next, p.pull.notBefore)
			continue
		}
		p.pull.transition(eventStreamStarted)
		// A pull from the beginning also fetches the records of datagrams that were given up
		// as lost. A resumed pull may not.
		p.pull.isPartial = p.pull.isPartial && p.pull.canResume()
		s.streamsBeingRead++
		t := p.pullTarget()
		st := p.pull.progress
		same := s.findReturnedWithTableOfLocked(p)
		s.tasks.Go(func() error { s.runPull(ctx, t, st, same); return nil })
	}
	return next
}

// runPull runs or resumes one pull, and records the result. sameTable has the returned peers for
// which it serves too.
func (s *Session) runPull(ctx context.Context, target pullTarget, progress pullProgress, sameTable []*peerState) {
	if progress.resumeCursor != nil {
		s.log.Info("resuming an interrupted pull", "peer", target.name, "records", progress.recordsAtCursor)
	}
	progress.receivedRecords = progress.recordsAtCursor
	before, began := progress.receivedRecords, time.Now()
	err := s.pull(ctx, target, appendPullRequest(nil, s.ownID, s.cfg.Node, progress.resumeCursor), &progress)
	now := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.wake()
	p := target.peer
	s.streamsBeingRead--
	obsolete := p.pull.isObsolete()
	p.pull.transition(eventStreamEnded)
	p.recordsPulled += progress.receivedRecords - before
	p.recordsReceived += progress.receivedRecords - before
	s.signalPullEndedLocked()
	if p.bootID != target.bootID {
		// The peer has restarted, so this result is outdated. resetForNewRun has requested
		// another pull.
		return
	}
	p.pull.lastErr = err
	if err != nil {
		if !obsolete {
			p.pull.progress = progress
		}
		p.pull.consecutiveFailures++
		if progress.recordsAtCursor > before {
			// The pull made progress, so the backoff starts again.
			p.pull.consecutiveFailures = 1
		}
		p.pull.transition(eventPullNeeded)
		p.pull.notBefore = now.Add(min(minPullRetryDelay<<min(p.pull.consecutiveFailures-1, 8), maxPullRetryDelay))
		if ctx.Err() == nil {
			s.log.Warn("pull from a peer failed", "peer", target.name, "addr", target.addr, "failures", p.pull.consecutiveFailures, "err", err)
		}
		return
	}
	p.pull.consecutiveFailures, p.pull.progress = 0, pullProgress{}
	p.pull.backOff(now)
	if obsolete {
		// A restart or a resync came while this pull ran, so it does not count. The next one
		// is already due.
		return
	}
	if p.pull.isPartial {
		p.pull.isPartial = false
		p.pull.transition(eventPullNeeded)
		if !s.hasJoined() && now.Sub(s.startedAt) < maxJoinWait {
			return
		}
	}
	p.pull.done = true
	if p.synced {
		p.tableCopy = peerTableCopied
	}
	p.gaps.forgetGapsUpTo(progress.highestSeq)
	p.clearGapTimersIfComplete()
	s.cancelRedundantPullsLocked(p)
	s.cancelPullsOfReturnedLocked(sameTable, began)
	s.finishCatchUpsLocked(p)
	s.releaseReceiptRequestLocked(p)
	s.log.Info("pulled", "peer", target.name, "records", progress.receivedRecords)
}

// needsOnlyJoinSourceLocked reports whether so many peers are starting too that this node relies
// on their offers to announce what they found, as a synced node does. Their tables are mostly
// copies of the source's, and pulling each would take quadratic time in the cluster.
func (s *Session) needsOnlyJoinSourceLocked() bool {
	starting := 0
	for _, p := range s.peers {
		if p.announceOffer == announceOfferUnused || p.announceOffer == announceOfferPending {
			starting++
		}
	}
	return s.joinSource != nil && starting > maxConcurrentStreams
}

// cancelRedundantPullsLocked cancels a joiner's pulls from the other synced peers, which
// should have the same table as source. The digests verify that later.
func (s *Session) cancelRedundantPullsLocked(source *peerState) {
	if s.joinSource != source || s.hasJoined() {
		return
	}
	needsOnlySource := s.needsOnlyJoinSourceLocked()
	for _, p := range s.peers {
		acceptsOffer := needsOnlySource && !p.synced && p.announceOffer == announceOfferUnused
		isPullPending := !p.pull.done && !p.pull.isRunning()
		if p != source && isPullPending && (p.synced || acceptsOffer) {
			if acceptsOffer {
				p.announceOffer = announceOfferPending
			}
			p.pull.done = true
			p.pull.transition(eventPullCancelled)
			s.finishCatchUpsLocked(p)
			s.releaseReceiptRequestLocked(p)
		}
	}
}

// finishJoin closes s.joined once the node has listened for long enough and waits for
// no peer's table any more. It reports whether the node has joined.
func (s *Session) finishJoin(now time.Time) bool {
	if s.hasJoined() {
		return true
	}
	if now.Sub(s.startedAt) < s.cfg.StartPeriod && !s.hearsAllListedPeersSynced() {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	var unverified []string
	for _, p := range s.peers {
		awaitsPull := s.isTrusted(p, now) && p.isUp(now) && !p.pull.done
		hasGivenUp := p.pull.consecutiveFailures >= maxPullFailures
		if !hasGivenUp && (awaitsPull || s.mustWaitFor(p, now)) {
			return false
		}
		if !s.isTrusted(p, now) && p.isUp(now) {
			unverified = append(unverified, p.name)
		}
	}
	if len(unverified) > 0 {
		s.unverifiedPeersAtJoin.Add(uint64(len(unverified)))
		s.log.Warn("joined without peers that do not answer: they do not hear this node, or their datagrams are replayed", "peers", unverified)
	}
	close(s.joined)
	return true
}

// hearsAllListedPeersSynced reports whether a starting node need not listen for further peers.
func (s *Session) hearsAllListedPeersSynced() bool {
	transport, hasList := s.cfg.Transport.(interface{ listRecipients() []netip.AddrPort })
	if !hasList {
		return false
	}
	listed := transport.listRecipients()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.peers {
		if p.synced && p.verified {
			listed = slices.DeleteFunc(listed, func(addr netip.AddrPort) bool { return addr == p.addr })
		}
	}
	return len(listed) == 0 && s.joinSource != nil
}

// UnverifiedPeerCount returns how many peers this node did not wait for when it joined,
// because they never echoed its challenge. Such a peer does not hear this node, or its
// datagrams are replays.
func (s *Session) UnverifiedPeerCount() uint64 { return s.unverifiedPeersAtJoin.Load() }

// DifferingPeers returns the names of synced peers that may have records that we lack.
// Their newest digest differs from ours or is not compared yet, and no repair has
// fetched the difference.
func (s *Session) DifferingPeers() (names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	for _, p := range s.peers {
		if s.needsTableOf(p, now) && !p.repair.done && !p.hasEqualDigests() && !s.isRepairFutile(p) {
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
		if s.needsTableOf(p, now) && !p.pull.done && !p.repair.done && !p.hasEqualDigests() {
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
		n++
		if !p.hasEqualDigests() {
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
	return s.digestsCompared
}
