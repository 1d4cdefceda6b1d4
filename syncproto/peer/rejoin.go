package peer

import "time"

// After a cut each side lacks the other's records. The larger side goes on as before, and the
// smaller side rejoins it. A node knows that it was on the smaller side when more synced peers
// return than it kept. In a tie both sides rejoin.
//
// A peer that has restarted is not synced when it is first heard, so no death or restart of
// peers makes a node rejoin.

// rejoinDigestWait is how long a rejoining node waits for its digest to match a peer's.
const rejoinDigestWait = 30 * time.Second

// A peerReturn describes a synced peer that is heard for the first time, or after a silence.
type peerReturn struct {
	// isPending is set while the Session's rejoinState counts the peer.
	isPending bool
	at        time.Time
	// highestSeq and clock are from the peer's first heartbeat since.
	highestSeq, clock uint64
	// silentSince is the clock's reading in the peer's last heartbeat before, or 0.
	silentSince uint64
	// hasRecords is set once all datagrams up to highestSeq have arrived, or a pull has, or the
	// digests show that their records came from other peers.
	hasRecords bool
	// repairs is the number of completed repairs from the peer at its return.
	repairs uint64
}

// A rejoinState follows the peers that return at about the same time. Session.mu guards it.
type rejoinState struct {
	// kept is the number of peers that were up when the first of them returned.
	kept, returned int
	lastReturnAt   time.Time
	// isRejoining is set until this node has what it missed, and count is how often it was set.
	isRejoining bool
	count       uint64
	// lastHeardClock is the clock's reading in the last heartbeat of any peer.
	lastHeardClock uint64
}

// noteReturnLocked handles p's heartbeat hb, after p has been updated from it. wasUp is whether
// p was up before.
func (s *Session) noteReturnLocked(p *peerState, hb *heartbeat, wasUp bool, now time.Time) {
	r := &s.rejoin
	aloneSince := max(r.lastHeardClock, s.incarnation)
	silentSince := p.lastHeardClock
	r.lastHeardClock, p.lastHeardClock = hb.clock, hb.clock
	if wasUp || !p.synced || !s.synced.Load() {
		return
	}
	s.advanceRejoinLocked(now)
	if !r.isRejoining && now.Sub(r.lastReturnAt) > peerTimeout {
		r.kept, r.returned = 0, 0
		for _, q := range s.peers {
			q.lastReturn = (peerReturn{})
			if q != p && q.isUp(now) {
				r.kept++
			}
		}
	}
	if !p.lastReturn.isPending {
		r.returned++
	}
	r.lastReturnAt = now
	p.lastReturn = peerReturn{isPending: true, at: now, highestSeq: hb.highestSeq, clock: hb.clock, silentSince: silentSince, repairs: p.repair.completed}
	// A single peer shows no cut if there is no other and nothing of it is missing, or if it has
	// started meanwhile and only found its network late.
	isHarmless := r.returned == 1 && (len(s.peers) == 1 && p.hasRecordsOfSilence() || p.incarnation > aloneSince)
	if r.returned > r.kept && !isHarmless && !r.isRejoining {
		r.isRejoining = true
		r.count++
	}
}

// hasRecordsOfSilence reports whether the records that p sent before its return are delivered.
func (p *peerState) hasRecordsOfSilence() bool {
	r := &p.lastReturn
	r.hasRecords = r.hasRecords || p.pull.isIdle() && p.gaps.hasAllUpTo(r.highestSeq) || p.isEqualSinceReturn()
	return r.hasRecords
}

// isEqualSinceReturn reports whether p's digest equals ours at a horizon after its return.
func (p *peerState) isEqualSinceReturn() bool {
	return p.hasEqualDigests() && p.comparedHorizon >= p.lastReturn.clock
}

// advanceRejoinLocked ends the rejoining once this node has the records of all peers that have
// returned, and the whole table of one. Only that has the records of a node that died meanwhile.
func (s *Session) advanceRejoinLocked(now time.Time) {
	r := &s.rejoin
	if !r.isRejoining {
		return
	}
	hasTable, live := len(s.peers) == 1 || now.Sub(r.lastReturnAt) >= rejoinDigestWait, 0
	for _, p := range s.peers {
		if !p.lastReturn.isPending || !p.isUp(now) {
			continue
		}
		live++
		if !p.hasRecordsOfSilence() {
			return
		}
		hasTable = hasTable || p.isEqualSinceReturn() || p.repair.completed > p.lastReturn.repairs
	}
	r.isRejoining = !hasTable && live > 0
}

// hasManyReturned reports whether this node rejoins more peers than it can pull from at once.
// One pull must then serve for all that have the same table, as at a start.
func (r *rejoinState) hasManyReturned() bool {
	return r.isRejoining && r.returned > maxConcurrentStreams
}

// awaitsCommonPullLocked reports whether the pull from p waits, because more peers may return or
// the pull from another peer may make it needless.
func (s *Session) awaitsCommonPullLocked(p *peerState, now time.Time) bool {
	return s.rejoin.hasManyReturned() && p.lastReturn.isPending && !p.lastReturn.hasRecords &&
		(s.streamsBeingRead > 0 || now.Sub(p.lastReturn.at) < 2*heartbeatInterval)
}

// findReturnedWithTableOfLocked returns the returned peers whose records a pull from source would
// bring, if it began now. They may have been cut off from each other too, so their digests must
// match source's at a horizon within the silence or after it.
func (s *Session) findReturnedWithTableOfLocked(source *peerState) (same []*peerState) {
	if !source.lastReturn.isPending || !source.synced || source.pull.canResume() {
		return nil
	}
	for _, p := range s.peers {
		if horizon, equal := p.digests.compare(&source.digests); equal && p.lastReturn.isPending && horizon > p.lastReturn.silentSince {
			same = append(same, p)
		}
	}
	return same
}

// cancelPullsOfReturnedLocked cancels the pulls from the peers that had the table of a complete
// pull when it began. The digests verify later that it had their newest records too.
func (s *Session) cancelPullsOfReturnedLocked(same []*peerState, began time.Time) {
	if !s.rejoin.hasManyReturned() {
		return
	}
	for _, p := range same {
		if r := &p.lastReturn; r.isPending && !r.hasRecords && r.at.Before(began) && p.synced && p.pull.state == pullDue {
			p.pull.done = true
			p.pull.isPartial = false
			p.pull.progress = pullProgress{}
			p.pull.transition(eventPullCancelled)
			p.gaps.forgetGapsUpTo(r.highestSeq)
			p.clearGapTimersIfComplete()
			s.finishCatchUpsLocked(p)
			s.releaseReceiptRequestLocked(p)
		}
	}
}

// Rejoins returns how often this node has found that it had been cut off from most of its
// peers, and whether it still lacks records from the last time.
func (s *Session) Rejoins() (count uint64, isRejoining bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.advanceRejoinLocked(time.Now())
	return s.rejoin.count, s.rejoin.isRejoining
}
