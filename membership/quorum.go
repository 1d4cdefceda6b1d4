package membership

import "saru/partition"

// A voteResult is the outcome of the acks of one sent heartbeat.
type voteResult struct {
	// quorumAnswered is set if enough voters have answered to renew the lease.
	quorumAnswered bool
	// keep are the open buckets that may stay open.
	keep partition.Set
	// gain are the wanted buckets that may be opened.
	gain partition.Set
	// refused are the buckets that the quorum refused.
	refused partition.Set

	// switchGranted is set if the requested division may be kept alone.
	switchGranted bool
}

// countVotes evaluates the acks of one sent heartbeat.
func (c *Core) countVotes(s *sentHeartbeat) voteResult {
	var v voteResult
	if c.usesMajority() {
		v = c.countMajorityVotes(s)
	} else {
		v = c.countLANVotes(s)
	}
	if c.isBlockedByForeignNode() {
		v.gain = partition.Set{}
	}
	if c.hasBug(bugIgnoresRefusals) {
		v.refused = partition.Set{}
	}
	return v
}

// countMajorityVotes applies rule H5: a bucket needs the grants of a majority of the voters,
// of which this node may be one.
func (c *Core) countMajorityVotes(s *sentHeartbeat) voteResult {
	var yes, no bucketTally
	count, need := 0, c.majoritySize()
	if s.selfVoted && c.isVoter(c.id) {
		count++
		yes.add(s.open.Union(s.want), need)
	}
	for i := range s.acks {
		a := &s.acks[i]
		if !c.isVoter(a.from) {
			continue
		}
		count++
		granted := a.granted
		if c.hasBug(bugIgnoresRefusals) {
			granted = granted.Union(a.refused)
		}
		yes.add(granted, need)
		if s.hasRefusal {
			no.add(a.refused, need)
		}
	}
	grantedByMajority := yes.atLeast(need)
	return voteResult{
		quorumAnswered: count >= need, keep: s.open.Intersect(grantedByMajority), gain: s.want.Intersect(grantedByMajority),
		refused: no.atLeast(len(c.cfg.Voters) - need + 1), switchGranted: c.hasConsent(s),
	}
}

// A bucketTally counts, for each bucket, the sets that contain it.
type bucketTally struct {
	n int
	// sets[i] holds the buckets that were counted more than i times.
	sets [MaxNodes/2 + 1]partition.Set
}

// add counts the buckets of one more set. No count rises above limit.
func (t *bucketTally) add(s partition.Set, limit int) {
	t.n++
	for i := min(t.n, limit) - 1; i > 0; i-- {
		t.sets[i] = t.sets[i].Union(t.sets[i-1].Intersect(s))
	}
	t.sets[0] = t.sets[0].Union(s)
}

func (t *bucketTally) atLeast(n int) partition.Set { return t.sets[n-1] }

// countLANVotes applies rule H6. Keeping a bucket needs the ack of every peer that is heard
// and not suspected. Gaining one needs the grant of every peer, and of every node that a peer
// lists.
func (c *Core) countLANVotes(s *sentHeartbeat) voteResult {
	v := voteResult{quorumAnswered: true, keep: s.open, gain: s.want}
	mayGain := !s.want.Empty() || s.requestedShape != 0
	for i := range s.acks {
		a := &s.acks[i]
		if !mayGain && !s.hasRefusal {
			// This is the usual case, and operations on sets are expensive.
			break
		}
		if p := c.peer(a.from); p != nil && (p.left || p.hasFlag(FlagWitness) || c.hasBug(bugIgnoresUnreadyClaims) && p.heard && p.hb.State != Ready) {
			continue
		}
		v.refused = v.refused.Union(a.refused)
		yes := a.granted
		if c.hasBug(bugIgnoresRefusals) {
			yes = yes.Union(a.refused)
		}
		v.gain = v.gain.Intersect(yes)
	}
	for _, p := range c.peers {
		justLeft := c.hasJustLeft(p)
		if !p.isHeardDirector() && !justLeft || p.hb.State != Ready && c.hasBug(bugIgnoresUnreadyClaims) {
			continue
		}
		if !v.quorumAnswered && !mayGain {
			break
		}
		replayed := c.isReplay(p)
		if !justLeft && !s.isAckedBy(p.id) {
			if !c.isExcusedAsDeaf(p, s) && !c.isSuspected(p) && c.isVerified(p) {
				v.quorumAnswered = false
			}
			if mayGain && !c.isConfirmedDeaf(p) && !replayed {
				mayGain = false
			}
		}
		for _, e := range p.hb.Heard {
			if !mayGain {
				break
			}
			if e.Node != c.id && !replayed && !s.isAckedBy(e.Node) && !c.isVoteUnneeded(e) && !(justLeft && c.hasHeard(e)) {
				mayGain = false
			}
		}
	}
	if !mayGain {
		v.gain = partition.Set{}
	}
	v.switchGranted = mayGain && c.hasConsent(s)
	v.refused = v.refused.Minus(c.conflict.won)
	if c.wasLeaseShort() {
		v.quorumAnswered = c.canRenewShortLease(s)
	}
	if !v.quorumAnswered {
		v.keep = partition.Set{}
	}
	v.keep = v.keep.Minus(v.refused)
	return v
}

// isConfirmedDeaf reports whether p hears nobody, and still listed nobody when it could have
// heard this node for L_w (H6). The wait is necessary because a director that served alone
// lists nobody either. It may have stalled with a live lease before it could answer a
// newcomer.
func (c *Core) isConfirmedDeaf(p *peer) bool {
	return c.hearsNobody(p) && (p.lastHeardAt-max(c.join.firstSentAt, p.heardSince) > c.silenceTimeout(p) || c.hasBug(bugLoneDirectorIsDeaf))
}

// hasJustLeft reports whether p is a director that left or stepped aside within the last L_w.
// The nodes that it listed may still have a lease (H6).
func (c *Core) hasJustLeft(p *peer) bool {
	return p.left && !c.hasBug(bugForgetsListOfLeaver) && !p.hasFlag(FlagWitness) && c.silentFor(p) <= c.silenceTimeout(p)
}

// hasHeard reports whether this node has heard the heartbeat that e names, or a newer one.
// This node can then rely on its own count of the sender's silence.
func (c *Core) hasHeard(e Echo) bool {
	p := c.peer(e.Node)
	return p != nil && p.hasHeartbeat && p.inc == e.Inc && p.hb.N >= e.N
}

// isExcusedAsDeaf reports whether p's deafness excuses its missing ack of s. Some third node
// must hear this node. After a lease of deafness p may be taking over, so the third node must
// then have answered s itself (H6).
func (c *Core) isExcusedAsDeaf(p *peer, s *sentHeartbeat) bool {
	if !c.isDeaf(p) || !c.isHeardByOthers(p) {
		return false
	}
	return !c.isLongDeaf(p) || c.hasBug(bugTrustsOldEchoes) || c.pingsShowDeaf(p) || len(s.acks) > 0
}

// isVoteUnneeded reports whether quorum lan can do without the vote of a node that a peer
// lists. It can if the node has left, is a witness, or hears nobody.
func (c *Core) isVoteUnneeded(e Echo) bool {
	p := c.peer(e.Node)
	return p != nil && p.hasHeartbeat && p.inc == e.Inc && (p.left || p.hasFlag(FlagWitness) || c.hearsNobody(p) && !c.hasBug(bugWaitsForDeafVoter))
}
