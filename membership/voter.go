package membership

import (
	"slices"
	"time"

	"saru/partition"
)

// A promise reserves a bucket for one holder, until a deadline.
type promise struct {
	holder            NodeID
	holderIncarnation uint64
	holderHost        uint64
	expiresAt         time.Duration
}

// voterState holds this node's promises.
type voterState struct {
	// promiseByBucket has the promise for each bucket.
	promiseByBucket [MaxBuckets]promise
	// divisionPromises records which divisions each holder of buckets uses. It has at most
	// maxPeers elements.
	divisionPromises []divisionPromise
	// reportedLease is the longest lease that a peer has announced in Heartbeat.Longer.
	reportedLease time.Duration
	// unheardNodes are the nodes that such a peer has named, and that this run has never heard.
	// reportedLease may be theirs. It has at most maxPeers elements.
	unheardNodes []NodeID
}

// promisableBucketCount is how many buckets may be promised. A witness does not know the share's
// number of buckets.
func (c *Core) promisableBucketCount() int {
	if c.cfg.Witness {
		return MaxBuckets
	}
	return c.cfg.Buckets
}

// mayPromiseBucketTo reports whether b may be promised to the incarnation inc of id. The assignment
// has no say in that (rule V4).
func (c *Core) mayPromiseBucketTo(b int, id NodeID, inc uint64) bool {
	p := &c.voter.promiseByBucket[b]
	isFree := p.holder == 0 || c.now > p.expiresAt
	isRenewal := p.holder == id && p.holderIncarnation == inc
	return isFree || isRenewal
}

// grantClaims records the claims of one incarnation's newest heartbeat (rule V1). It frees the
// buckets that are no longer claimed, and grants the claimed ones that are free. It grants none
// if the sender has no division in common with some other holder (rule R5).
func (c *Core) grantClaims(hb *Heartbeat, claims partition.Set) (granted partition.Set, answer Consent) {
	c.freeUnclaimedBuckets(hb.From, hb.Inc, hb.Host, claims)
	fits, answer := c.promiseDivisions(hb, !claims.Empty())
	if !fits {
		return granted, answer
	}
	until := c.now + LeaseWait(hb.Lease)
	for b := range claims.All() {
		if b < c.promisableBucketCount() && c.mayPromiseBucketTo(b, hb.From, hb.Inc) {
			c.voter.promiseByBucket[b] = promise{hb.From, hb.Inc, hb.Host, until}
			granted.Add(b)
		}
	}
	return granted, answer
}

// freeUnclaimedBuckets ends the promises to the node id for the buckets that its incarnation
// inc no longer claims. Promises to another incarnation end only if that one ran on the same
// host, because the new one has then closed its buckets.
func (c *Core) freeUnclaimedBuckets(id NodeID, inc, host uint64, claims partition.Set) {
	for b := range c.promisableBucketCount() {
		p := &c.voter.promiseByBucket[b]
		if p.holder != id {
			continue
		}
		isGivenUp := p.holderIncarnation == inc && !claims.Has(b)
		isClosedByRestart := p.holderIncarnation != inc && p.holderHost == host
		if isGivenUp || isClosedByRestart {
			*p = promise{}
		}
	}
}

// mayHavePreRestartPromises reports whether this voter may still be bound by promises that it
// made before its restart. It grants nothing meanwhile (rule V3).
func (c *Core) mayHavePreRestartPromises() bool {
	return c.now-c.startedAt <= c.maxLeaseWait
}

// mayRenewAfterRestart reports whether a voter that has just started may grant the buckets that a
// claimant has open, under quorum majority (rule V3). A grant of its earlier run can count only within
// Config.Arm. If it has given another director a majority by then, the claimant's lease had ended, and
// the claimant renews nothing.
func (c *Core) mayRenewAfterRestart() bool {
	return c.usesMajorityQuorum() && c.now-c.startedAt > max(c.cfg.Arm, c.maxLeaseWait/3)
}

// recordReportedLease records what the verified heartbeat hb says about the leases of other
// nodes. Only quorum majority needs that.
func (c *Core) recordReportedLease(hb *Heartbeat) {
	v := &c.voter
	v.unheardNodes = slices.DeleteFunc(v.unheardNodes, func(id NodeID) bool { return id == hb.From })
	if hb.Longer == 0 || !c.usesMajorityQuorum() {
		return
	}
	v.reportedLease = max(v.reportedLease, time.Duration(hb.Longer)*longerLeaseUnit)
	for _, id := range c.cfg.Voters {
		c.recordIfUnheard(id)
	}
	for _, e := range hb.Heard {
		c.recordIfUnheard(e.Node)
	}
}

// recordIfUnheard adds id to unheardNodes if this node does not know its lease.
func (c *Core) recordIfUnheard(id NodeID) {
	v := &c.voter
	p := c.peer(id)
	isLeaseKnown := p != nil && p.longestVerifiedLease > 0
	if id == c.id || isLeaseKnown {
		return
	}
	if len(v.unheardNodes) < maxPeers && !slices.Contains(v.unheardNodes, id) {
		v.unheardNodes = append(v.unheardNodes, id)
	}
}

// longestLeaseOfOthers returns the lease that this node announces for voters that restart (rule
// V3). It passes a peer's report on only while that may be about a node that it has never heard.
// Otherwise the nodes would remind each other for ever of a lease that none of them has any more.
func (c *Core) longestLeaseOfOthers() (lease time.Duration) {
	if len(c.voter.unheardNodes) > 0 {
		lease = c.voter.reportedLease
	}
	for _, p := range c.peers {
		lease = max(lease, p.longestVerifiedLease)
	}
	return lease
}

// answerHeartbeat votes on the claims in a peer's newest heartbeat, and sends the ack.
func (c *Core) answerHeartbeat(hb *Heartbeat) {
	if c.isDisplacedByClone() {
		return
	}
	c.outbox.acksSent++
	ack := &c.outbox.ackBuffers[c.outbox.acksSent%messageBuffersPerType]
	*ack = Ack{Header: c.newHeader(), To: hb.From, ToInc: hb.Inc, N: hb.N, Words: hb.Words}
	ack.Epoch, ack.Hash = c.currentEpoch()
	if c.mayHavePreRestartPromises() {
		ack.Granted, ack.Consent = c.grantClaims(hb, hb.Open)
		if !c.mayRenewAfterRestart() {
			ack.Granted = partition.Set{}
		}
	} else {
		claims := hb.Claims()
		ack.Granted, ack.Consent = c.grantClaims(hb, claims)
		ack.Refused = claims.Minus(ack.Granted).Minus(c.bucketsLostAfterShortLease(hb))
		if p := c.peer(hb.From); !ack.Refused.Empty() && c.losesConflictByLink(p) {
			// This node loses such a conflict, and a refusal would close the winner too.
			ack.Refused = ack.Refused.Minus(c.bucketsPromisedToSelf(hb.Open))
		}
		if c.mayHaveMissedDivisionSwitch(hb) {
			ack.Refused = ack.Refused.Minus(hb.Open)
		}
		c.stats.Refused += uint64(ack.Refused.Len())
	}
	c.addAction(Action{Kind: Send, To: hb.From, Message: ack, IsOnePath: c.isOnePathEnoughForAck(hb)})
}

// bucketsPromisedToSelf returns those of the buckets that this node's ledger reserves for itself.
func (c *Core) bucketsPromisedToSelf(buckets partition.Set) (s partition.Set) {
	for b := range buckets.All() {
		if c.voter.promiseByBucket[b].holder == c.id {
			s.Add(b)
		}
	}
	return s
}

// majoritySize returns how many voters are a majority.
func (c *Core) majoritySize() int { return len(c.cfg.Voters)/2 + 1 }

// isVoter reports whether id is a voter.
func (c *Core) isVoter(id NodeID) bool { return slices.Contains(c.cfg.Voters, id) }

// countVotersInContact returns how many voters hear this node and are heard by it. This node
// counts too if it is a voter.
func (c *Core) countVotersInContact() int {
	n := 0
	for _, v := range c.cfg.Voters {
		switch p := c.peer(v); {
		case v == c.id:
			n++
		case p == nil, !p.isHeard():
			continue
		case c.now-p.echoedHeartbeatSentAt <= deafTimeoutFor(max(c.cfg.Lease, p.heartbeat.Lease)):
			n++
		}
	}
	return n
}

// hasQuorum reports whether this node and a majority of the voters hear each other. It is
// always true under quorum lan.
func (c *Core) hasQuorum() bool {
	return !c.usesMajorityQuorum() || c.countVotersInContact() >= c.majoritySize()
}
