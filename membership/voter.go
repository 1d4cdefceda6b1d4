package membership

import (
	"slices"
	"time"

	"saru/internal/claim"
	"saru/partition"
)

// leaseReports holds what peers have said about the leases of other nodes (rule V3).
type leaseReports struct {
	// reportedLease is the longest lease that a peer has announced in Heartbeat.Longer.
	reportedLease time.Duration
	// unheardNodes are the nodes that such a peer has named, and that this run has never heard.
	// reportedLease may be theirs. It has at most maxPeers elements.
	unheardNodes []NodeID
}

func newVoter(cfg *Config, now time.Duration) *claim.Voter {
	buckets := cfg.Buckets
	if cfg.Witness {
		// A witness does not know the share's number of buckets.
		buckets = MaxBuckets
	}
	return claim.NewVoter(now, claim.VoterConfig{Buckets: buckets, Lease: cfg.Lease, Window: cfg.Arm, IsInMajority: len(cfg.Voters) > 0})
}

func (c *Core) claimant() claim.Claimant {
	return claim.Claimant{Node: uint64(c.id), Incarnation: c.cfg.Incarnation, Host: c.cfg.Host}
}

func (h *Heartbeat) claimant() claim.Claimant {
	return claim.Claimant{Node: uint64(h.From), Incarnation: h.Inc, Host: h.Host}
}

// checkDivisions returns hb as a request to the voter. It bars a sender that has no division in common
// with some other holder (rule R5). claims are the buckets that the voter may promise.
func (c *Core) checkDivisions(hb *Heartbeat, claims partition.Set) (claim.Request, Consent) {
	fits, consent := c.promiseDivisions(hb, !claims.Empty())
	return claim.Request{From: hb.claimant(), Open: hb.Open, Wanted: hb.Want, Lease: hb.Lease, IsBarred: !fits}, consent
}

// endPromisesTo ends all promises to hb's sender, which has left or serves no client.
func (c *Core) endPromisesTo(hb *Heartbeat) {
	c.voter.Release(hb.claimant(), partition.Set{})
	c.promiseDivisions(hb, false)
}

func (c *Core) mayHavePreRestartPromises() bool { return c.voter.MayOwePromises(c.now) }

// recordReportedLease records what the verified heartbeat hb says about the leases of other
// nodes. Only quorum majority needs that.
func (c *Core) recordReportedLease(hb *Heartbeat) {
	v := &c.leaseReports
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
	v := &c.leaseReports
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
	if len(c.leaseReports.unheardNodes) > 0 {
		lease = c.leaseReports.reportedLease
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
	claims := hb.Claims()
	if c.mayHavePreRestartPromises() {
		claims = hb.Open
	}
	var request claim.Request
	request, ack.Consent = c.checkDivisions(hb, claims)
	ack.Granted, ack.Refused = c.voter.Answer(c.now, &request)
	if !ack.Refused.Empty() {
		ack.Refused = ack.Refused.Minus(c.bucketsToAbstainOn(hb))
		c.stats.Refused += uint64(ack.Refused.Len())
	}
	c.addAction(Action{Kind: Send, To: hb.From, Message: ack, IsOnePath: c.isOnePathEnoughForAck(hb)})
}

// bucketsToAbstainOn returns the open buckets of hb's sender that this node must not refuse, although
// it cannot grant them. The refusal would close the rightful holder.
func (c *Core) bucketsToAbstainOn(hb *Heartbeat) partition.Set {
	switch {
	case c.mayHaveMissedDivisionSwitch(hb):
		return hb.Open
	case c.hasLostBucketsAfterShortLease(hb), c.losesConflictByLink(c.peer(hb.From)):
		return c.voter.LastPromisedTo(uint64(c.id), hb.Open)
	}
	return partition.Set{}
}

// majoritySize returns how many voters are a majority.
func (c *Core) majoritySize() int { return claim.MajoritySize(len(c.cfg.Voters)) }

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
