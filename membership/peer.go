package membership

import (
	"cmp"
	"slices"
	"time"

	"saru/partition"
)

// conflictingNodeTimeout is for how long a foreign node, a clone or an address conflict
// keeps this node from joining.
const conflictingNodeTimeout = 5 * time.Second

// longerLeaseUnit is the unit in which Heartbeat.Longer states a lease.
const longerLeaseUnit = 40 * time.Millisecond

// A peer is another node, as its heartbeats show it.
type peer struct {
	id          NodeID
	incarnation uint64
	// heartbeat is the peer's newest heartbeat, if hasHeartbeat is set.
	heartbeat    Heartbeat
	hasHeartbeat bool
	presence     presence
	// wasDrainedEmpty is set if the peer drains, and has been without open buckets at some time
	// since it began to.
	wasDrainedEmpty bool
	incompatibility incompatibility
	// foreignMayHoldBuckets is set if the peer is foreign and may have buckets open.
	foreignMayHoldBuckets bool
	// longestVerifiedLease is longestLease as of the peer's last heartbeat that was known to
	// be no replay.
	longestVerifiedLease time.Duration
	// longestLease is the longest lease that this run of the peer has announced. An adaptive
	// lease may return to that length at any time.
	longestLease time.Duration
	liveness     livenessState
	acks         ackState

	// heardSince is since when the peer has been heard without a break.
	heardSince  time.Duration
	lastHeardAt time.Duration
	// echoedHeartbeatSentAt is when this node sent the newest heartbeat that the peer has listed as
	// heard.
	echoedHeartbeatSentAt time.Duration
	// wasHeardWithHosts is set if some host was known to answer this node at lastHeardAt.
	wasHeardWithHosts bool
	// sparedUntil is until when the silent peer is not taken for dead, because a host has only just answered.
	sparedUntil time.Duration
	// cloneHeardAt is when another machine was last heard under the peer's name.
	cloneHeardAt time.Duration
	// lastFrameAt is when a frame of the peer last arrived, to any MAC. areFramesMissing is the
	// result of areFramesMissingFrom at the last tick.
	lastFrameAt      time.Duration
	areFramesMissing bool
	// missedTicks counts the ticks since the peer's last heartbeat.
	missedTicks int
	// silenceWithQuorum adds up those ticks at which this node had a majority.
	silenceWithQuorum time.Duration
	listeningTimes    listeningTimes

	// formerBuckets are the buckets that the peer gets back if it returns before expectedUntil.
	formerBuckets partition.Set
	expectedUntil time.Duration

	// fetchSentAt is when this node last requested the peer's assignment.
	fetchSentAt time.Duration
	// fetchAnsweredAt is when this node last sent its assignment to the peer.
	fetchAnsweredAt time.Duration

	// takeoverBarrier is the wait until this node has the peer's connections, before it takes
	// buckets over from the peer (rule S1).
	takeoverBarrier syncBarrier
	// lingerBarrier is the wait until the peer has this node's connections, after the peer has
	// taken buckets over (rule S5).
	lingerBarrier syncBarrier
	// syncedBuckets are the peer's open buckets whose connections this node has.
	syncedBuckets partition.Set

	// divisionBarrier waits for connections before or after a change of division (rules R1,
	// R7).
	divisionBarrier syncBarrier

	// reportedState and reportedIncarnation are the peer's state and incarnation in the last
	// event about it.
	reportedState       string
	reportedIncarnation uint64

	// echoBuf and votersBuf back the slices of hb, so that storing a heartbeat does not
	// allocate.
	echoBuf   [MaxNodes]Echo
	votersBuf [MaxNodes]NodeID
}

// A presence says whether a peer is a member. Each heartbeat that is acted on sets it anew.
type presence uint8

const (
	// peerUnheard means that the peer has been silent for too long, or is foreign.
	peerUnheard presence = iota
	// peerHeard means that the peer is a member.
	peerHeard
	// peerLeft means that the peer has said that it leaves or steps aside.
	peerLeft
)

func (p *peer) isHeard() bool { return p.presence == peerHeard }

func (p *peer) hasLeft() bool { return p.presence == peerLeft }

// markUnheard ends p's membership. A peer that has left goes on counting as such.
func (p *peer) markUnheard() {
	if p.presence == peerHeard {
		p.presence = peerUnheard
	}
}

// listeningTimes holds the times of events that concern one peer. They are readings of the
// listening clock, which leaves out this node's own stalls.
type listeningTimes struct {
	// lastHeardAt is when the peer's last heartbeat arrived.
	lastHeardAt time.Duration
	// echoedHeartbeatSentAt is when this node sent the newest heartbeat that the peer has
	// echoed, or when the peer was first heard.
	echoedHeartbeatSentAt time.Duration
	// ackedHeartbeatSentAt is when this node sent the newest heartbeat that the peer has acked.
	// It is recorded only if the peer has a longer lease, which makes its echoes rare.
	ackedHeartbeatSentAt time.Duration
	// lateEchoAt is when a late echo last showed that the peer still hears this node.
	lateEchoAt time.Duration
	// lastListedAnyNodeAt is when the peer last listed any node as heard, or was first heard.
	lastListedAnyNodeAt time.Duration
	// ownSendingUnprovenAt is when the peer was last heard while no other node or ping node
	// showed that this node can send. The peer's failure to answer up to then may be this
	// node's fault.
	ownSendingUnprovenAt time.Duration
	// unverifiedSince is when the peer was first heard without being verified, or -1.
	unverifiedSince time.Duration
}

// An incompatibility is the reason why a peer is foreign, so that this node cannot divide the share
// with it.
type incompatibility uint8

const (
	noMismatch incompatibility = iota
	// shapeMismatch means that the peer has another share configuration, or other voters.
	shapeMismatch
	// versionMismatch means that this node cannot decode the peer's messages.
	versionMismatch
)

// isForeign reports whether this node cannot divide the share with p.
func (p *peer) isForeign() bool { return p.incompatibility != noMismatch }

// A syncBarrier is a wait until syncd has synchronised the connections of some buckets with a
// peer. Its token is 0 if nothing is awaited.
type syncBarrier struct {
	token     uint64
	startedAt time.Duration
	buckets   partition.Set
}

// storeHeartbeat makes hb the newest heartbeat of p.
func (p *peer) storeHeartbeat(hb *Heartbeat) {
	if hb.Inc != p.heartbeat.Inc {
		p.longestLease = 0
	}
	p.heartbeat = *hb
	p.hasHeartbeat = true
	p.longestLease = max(p.longestLease, hb.Lease)
	p.heartbeat.Heard = append(p.echoBuf[:0], hb.Heard...)
	p.heartbeat.Voters = append(p.votersBuf[:0], hb.Voters...)
	switch {
	case hb.State != Draining:
		p.wasDrainedEmpty = false
	case hb.Open.Empty():
		p.wasDrainedEmpty = true
	}
}

func (p *peer) hasFlag(flag uint16) bool { return p.heartbeat.Flags&flag != 0 }

// isHeardDirector reports whether p is heard and is no witness.
func (p *peer) isHeardDirector() bool { return p.isHeard() && !p.hasFlag(FlagWitness) }

// peer returns the peer with that id, or nil.
func (c *Core) peer(id NodeID) *peer {
	// There are too few peers for a binary search to pay.
	for _, p := range c.peers {
		if p.id == id {
			return p
		}
	}
	return nil
}

// addPeer returns the peer with that id, and creates it if necessary. A full table
// evicts the peer that has been silent longest. If all are heard, addPeer returns nil.
func (c *Core) addPeer(id NodeID) *peer {
	if p := c.peer(id); p != nil {
		return p
	}
	if len(c.peers) >= maxPeers {
		oldest := -1
		for i, p := range c.peers {
			if !p.isHeard() && (oldest < 0 || p.lastHeardAt < c.peers[oldest].lastHeardAt) {
				oldest = i
			}
		}
		if oldest < 0 {
			return nil
		}
		c.peers = slices.Delete(c.peers, oldest, oldest+1)
	}
	p := &peer{
		id: id, echoedHeartbeatSentAt: longAgo, fetchSentAt: longAgo, fetchAnsweredAt: longAgo, cloneHeardAt: longAgo,
		liveness:       livenessState{lastProofAt: longAgo, challengedAt: longAgo, unknownVersionHeardAt: longAgo},
		listeningTimes: listeningTimes{ownSendingUnprovenAt: c.listeningTime(), unverifiedSince: -1, lateEchoAt: longAgo},
	}
	i, _ := slices.BinarySearchFunc(c.peers, id, func(p *peer, id NodeID) int { return cmp.Compare(p.id, id) })
	c.peers = slices.Insert(c.peers, i, p)
	return p
}

// countVerifiedPeers returns the number of peers that are heard and verified.
func (c *Core) countVerifiedPeers() int {
	n := 0
	for _, p := range c.peers {
		if p.isHeard() && c.isVerifiedAlive(p) {
			n++
		}
	}
	return n
}

// isDeaf reports whether p seems unable to hear this node: its heartbeats list none of this
// node's recent ones.
func (c *Core) isDeaf(p *peer) bool {
	return c.now-max(p.echoedHeartbeatSentAt, p.heardSince) > c.deafTimeout()
}

// isDeafForWholeLease reports whether p has confirmed none of the heartbeats that this node
// sent during the last lease, and no older ones during that time. Such a peer is given no
// buckets. Stalls of this node do not count, as it sent nothing then.
func (c *Core) isDeafForWholeLease(p *peer) bool {
	return c.listeningTime()-p.listeningTimes.echoedHeartbeatSentAt > c.cfg.Lease && !c.hearsWithDelay(p, c.cfg.Lease)
}

// hasFreshEcho reports whether p is heard and lists a recent heartbeat of this node, so that
// the two nodes hear each other now.
func (c *Core) hasFreshEcho(p *peer) bool {
	return p.isHeard() && c.now-p.echoedHeartbeatSentAt <= c.deafTimeout()
}

// wakeWhenPeerTurnsDeaf asks for a Wake when a peer becomes deaf. The lease can then be renewed
// without its ack; the next tick would be too late.
func (c *Core) wakeWhenPeerTurnsDeaf() {
	if !c.holder.HasOpen() || c.usesMajorityQuorum() {
		return
	}
	for _, p := range c.peers {
		if p.isHeardDirector() && !c.isDeaf(p) {
			c.requestWake(max(p.echoedHeartbeatSentAt, p.heardSince) + c.deafTimeout() + time.Microsecond)
		}
	}
}

// isHeardByNodeOtherThan reports whether a node other than p hears this node. If so, and p does not
// hear this node, then the fault is p's. p may be nil.
func (c *Core) isHeardByNodeOtherThan(p *peer) bool {
	if c.pingsShowPeerDeaf(p) || c.hostsShowPeerDeaf(p) {
		return true
	}
	needsRecentEcho := p != nil && c.isVerifiedAlive(p)
	for _, q := range c.peers {
		hasAnswered := c.now-q.liveness.lastProofAt < c.cfg.Lease
		switch {
		case q == p:
			// Another run of p than the one that sends its heartbeats counts as another node.
			if hasAnswered && q.liveness.verifiedIncarnation != q.heartbeat.Inc {
				return true
			}
		case needsRecentEcho && c.isEchoOutdated(q):
		// q heard this node no later than p did, so perhaps nobody hears this node now.
		case hasAnswered, c.hasFreshEcho(q):
			return true
		}
	}
	return false
}

// isEchoOutdated reports whether p's echoes and acks no longer show that this node can send.
func (c *Core) isEchoOutdated(p *peer) bool {
	confirmedAt := max(p.listeningTimes.echoedHeartbeatSentAt, p.listeningTimes.ackedHeartbeatSentAt)
	return p.hasLeft() || c.listeningTime()-confirmedAt > c.deafTimeout()
}

// pingsShowPeerDeaf reports whether the ping nodes show that p is deaf: they answer this node, but
// not p. If they answer both, only the path between the two is broken.
func (c *Core) pingsShowPeerDeaf(p *peer) bool {
	isAnswered := c.health.lastPingReplyAt > 0 && c.now-c.health.lastPingReplyAt <= c.deafTimeout()
	isPeerAnswered := p != nil && c.isVerifiedAlive(p) && p.heartbeat.Reach > 0
	return isAnswered && !isPeerAnswered
}

// hearsNobody reports whether p receives nothing at all. Then it serves no clients
// either, as their frames take the same path as heartbeats.
func (c *Core) hearsNobody(p *peer) bool {
	switch {
	case !p.isHeard():
		return false
	case c.hasOfferedBuckets(p):
		return true
	case len(p.heartbeat.Heard) > 0, !c.isDeaf(p):
		return false
	case !c.hasProvenSendingFor(p, c.deafTimeout()):
		// The fault may be this node's.
		return false
	}
	return !c.leaveExplainsEmptyHeardList(p)
}

// hasProvenSendingFor reports whether others than p have shown for longer than d that this node can send.
func (c *Core) hasProvenSendingFor(p *peer, d time.Duration) bool {
	return c.isHeardByNodeOtherThan(p) && c.listeningTime()-p.listeningTimes.ownSendingUnprovenAt > d
}

// isLiveDirector reports whether p is a director whose open buckets serve clients. Such a
// director is heard, hears some node, and is no replay.
func (c *Core) isLiveDirector(p *peer) bool {
	return p.isHeardDirector() && !c.isReplay(p) && !c.hearsNobody(p)
}

// leaveExplainsEmptyHeardList reports whether p may list nobody as heard only because another
// node has just left. The empty list then shows that p is deaf only after the silence timeout
// (rule H6).
func (c *Core) leaveExplainsEmptyHeardList(p *peer) bool {
	if c.listeningTime()-p.listeningTimes.lastListedAnyNodeAt > c.maxLeaseWait+c.silenceTimeout(p) {
		// The list was already empty before any such leave.
		return false
	}
	for _, q := range c.peers {
		if q != p && q.hasLeft() && c.silentFor(q) <= c.silenceTimeout(q) {
			return true
		}
	}
	return false
}

// isSuspectedDead reports whether p has missed so many heartbeats that this node renews its
// lease without p's ack. A peer that did not hear this node when it was last heard may be taking
// over, unless it would have given notice of that.
func (c *Core) isSuspectedDead(p *peer) bool {
	heardInTime := p.lastHeardAt-p.echoedHeartbeatSentAt <= c.deafTimeout()
	return c.isHeartbeatOverdue(p) && (heardInTime || c.isLeavingBucketsAlone(p))
}

// isHeartbeatOverdue reports whether a heartbeat of p is missing.
func (c *Core) isHeartbeatOverdue(p *peer) bool {
	return p.missedTicks >= suspectAfterMissedTicks && c.now-p.lastHeardAt > c.longestInterval()*5/4
}

// PunctualPeers returns the number of peers whose heartbeats arrive on time. It falls within
// three ticks of a peer's death.
func (c *Core) PunctualPeers() (peers int) {
	for _, p := range c.peers {
		if p.isHeard() && !c.isHeartbeatOverdue(p) {
			peers++
		}
	}
	return peers
}

// anyPeerServes reports whether any heard peer holds a bucket. A taker counts too: when a
// whole share moves, nothing is open for a moment, and a newcomer must not mistake that for a
// cold start. A holder that hears nothing serves nobody, and may stay so for days.
func (c *Core) anyPeerServes() bool {
	for _, p := range c.peers {
		holdsBuckets := !p.heartbeat.Open.Empty() || !p.heartbeat.Rest.Empty()
		if p.isHeard() && holdsBuckets && !c.isReplay(p) && !c.hasOfferedBuckets(p) {
			return true
		}
	}
	return false
}

// isAnyPeerAboutToServe reports whether a peer claims buckets, or is ready to take
// over from this node's earlier run. It must not have to wait for a newcomer's vote.
func (c *Core) isAnyPeerAboutToServe() bool {
	isEarlierRun := func(e Echo) bool { return e.Node == c.id && e.Inc != c.cfg.Incarnation }
	return slices.ContainsFunc(c.peers, func(p *peer) bool {
		isClaiming := !p.heartbeat.Want.Empty()
		awaitsEarlierRun := p.heartbeat.State.isActive() && slices.ContainsFunc(p.heartbeat.Heard, isEarlierRun)
		return p.isHeard() && (isClaiming || awaitsEarlierRun)
	})
}

// hasConflictingNode reports whether a foreign node, a clone or an address conflict was seen
// recently. A newcomer does not join meanwhile.
func (c *Core) hasConflictingNode() bool {
	for _, p := range c.peers {
		if c.isRecentForeigner(p) && !c.isReplay(p) {
			return true
		}
	}
	return c.isOwnNameUsedElsewhere() || c.now-c.join.addressConflictAt < conflictingNodeTimeout
}

// isOwnNameUsedElsewhere reports whether another machine uses this node's name.
func (c *Core) isOwnNameUsedElsewhere() bool {
	return c.now-c.join.cloneHeardAt < conflictingNodeTimeout
}

// isDisplacedByClone reports whether another machine serves under this node's name, or soon
// may. This node then sends no heartbeats and does not vote.
func (c *Core) isDisplacedByClone() bool { return c.isOwnNameUsedElsewhere() && c.state == Joining }

// isBlockedByForeignNode reports whether a foreign node may have buckets open. This node then gains
// none.
func (c *Core) isBlockedByForeignNode() bool {
	return slices.ContainsFunc(c.peers, c.isServingForeigner)
}

// isServingForeigner reports whether p is foreign, was heard lately, and may have buckets open.
func (c *Core) isServingForeigner(p *peer) bool {
	return c.isRecentForeigner(p) && p.foreignMayHoldBuckets && !c.isReplay(p)
}

// isRecentForeigner reports whether p is foreign, and was heard lately.
func (c *Core) isRecentForeigner(p *peer) bool {
	return p.isForeign() && c.now-p.lastHeardAt < conflictingNodeTimeout
}
