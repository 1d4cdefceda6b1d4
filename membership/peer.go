package membership

import (
	"cmp"
	"slices"
	"time"

	"saru/partition"
)

const (
	// suspectAfterTicks is the number of ticks without a heartbeat after which renewals no
	// longer wait for a peer. After a third tick the remainder of the kernel's lease would be
	// too short to survive a stall of this node.
	suspectAfterTicks = 2
	// foreignTimeout is for how long a foreign node, a clone or an address conflict keeps this
	// node from joining.
	foreignTimeout = 5 * time.Second
)

// leaseUnit is the unit of Heartbeat.Longer.
const leaseUnit = 40 * time.Millisecond

// A peer is another node, as its heartbeats show it.
type peer struct {
	id  NodeID
	inc uint64
	// hb is the peer's newest heartbeat, if hasHeartbeat is set.
	hb           Heartbeat
	hasHeartbeat bool
	// heard is set while the peer is a member: it is compatible, has not left, and has not
	// been silent for too long.
	heard bool
	// left is set if the peer has left or stepped aside.
	left bool
	// drainedEmpty is set if the peer drains, and has been without open buckets at some time
	// since it began to.
	drainedEmpty bool
	mismatch     mismatch
	// foreignMayHold is set if the peer is foreign and may have buckets open.
	foreignMayHold bool
	// verifiedLease is the value of longestLease at the peer's last heartbeat while it was
	// verified.
	verifiedLease time.Duration
	// longestLease is the longest lease that this run of the peer has announced. An adaptive
	// lease may return to that length at any time.
	longestLease time.Duration
	proof        proofState

	// heardSince is since when the peer has been heard without a break.
	heardSince  time.Duration
	lastHeardAt time.Duration
	// echoedSentAt is when this node sent the newest heartbeat that the peer has echoed.
	echoedSentAt time.Duration
	// cloneHeardAt is when another machine was last heard under the peer's name.
	cloneHeardAt time.Duration
	// missedTicks counts the ticks since the peer's last heartbeat.
	missedTicks int
	listening   listeningTimes

	// fetchSentAt is when this node last requested the peer's assignment.
	fetchSentAt time.Duration
	// fetchAnsweredAt is when this node last sent its assignment to the peer.
	fetchAnsweredAt time.Duration

	// takeBarrier waits until this node has the peer's connections (S1).
	takeBarrier barrier
	// lingerBarrier waits until the peer has this node's connections (S5).
	lingerBarrier barrier
	// syncedBuckets are the peer's open buckets whose connections this node has.
	syncedBuckets partition.Set

	// divisionBarrier waits for connections before or after a change of division (R1, R7).
	divisionBarrier barrier

	// reportedState and reportedInc are the peer's state and incarnation in the last event
	// about it.
	reportedState string
	reportedInc   uint64

	// heardBuf and votersBuf back the slices of hb, so that storing a heartbeat does not
	// allocate.
	heardBuf  [MaxNodes]Echo
	votersBuf [MaxNodes]NodeID
}

// listeningTimes are the times of a peer by the listening clock.
type listeningTimes struct {
	// heardAt is when the peer's last heartbeat arrived.
	heardAt time.Duration
	// echoedSentAt is when this node sent the newest heartbeat that the peer has echoed, or
	// when the peer was first heard.
	echoedSentAt time.Duration
	// ackedSentAt is when this node sent the newest heartbeat that the peer has acked. It is
	// recorded only if the peer has a longer lease, which makes its echoes rare.
	ackedSentAt time.Duration
	// listedAnyAt is when the peer last listed any node as heard, or was first heard.
	listedAnyAt time.Duration
	// sendingUnprovenAt is when the peer was last heard while nothing showed that this node
	// can send.
	sendingUnprovenAt time.Duration
	// unverifiedSince is when the peer was first heard without being verified, or -1.
	unverifiedSince time.Duration
}

// A mismatch is the reason why a peer is foreign, so that this node cannot divide the share
// with it.
type mismatch uint8

const (
	noMismatch mismatch = iota
	// shapeMismatch means that the peer has another share configuration, or other voters.
	shapeMismatch
	// versionMismatch means that this node cannot decode the peer's messages.
	versionMismatch
)

// isForeign reports whether this node cannot divide the share with p.
func (p *peer) isForeign() bool { return p.mismatch != noMismatch }

// A barrier is a wait for the connections of some buckets. Its token is 0 if nothing
// is awaited.
type barrier struct {
	token     uint64
	startedAt time.Duration
	buckets   partition.Set
}

// storeHeartbeat makes hb the newest heartbeat of p.
func (p *peer) storeHeartbeat(hb *Heartbeat) {
	if hb.Inc != p.hb.Inc {
		p.longestLease = 0
	}
	p.hb, p.hasHeartbeat, p.longestLease = *hb, true, max(p.longestLease, hb.Lease)
	p.hb.Heard = append(p.heardBuf[:0], hb.Heard...)
	p.drainedEmpty = hb.State == Draining && (p.drainedEmpty || hb.Open.Empty())
	p.hb.Voters = append(p.votersBuf[:0], hb.Voters...)
}

func (p *peer) hasFlag(flag uint16) bool { return p.hb.Flags&flag != 0 }

// isHeardDirector reports whether p is heard and is no witness.
func (p *peer) isHeardDirector() bool { return p.heard && !p.hasFlag(FlagWitness) }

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
			if !p.heard && (oldest < 0 || p.lastHeardAt < c.peers[oldest].lastHeardAt) {
				oldest = i
			}
		}
		if oldest < 0 {
			return nil
		}
		c.peers = slices.Delete(c.peers, oldest, oldest+1)
	}
	p := &peer{
		id: id, echoedSentAt: longAgo, fetchSentAt: longAgo, fetchAnsweredAt: longAgo, cloneHeardAt: longAgo,
		proof:     proofState{lastProofAt: longAgo, challengedAt: longAgo, unknownVersionAt: longAgo},
		listening: listeningTimes{sendingUnprovenAt: c.listeningTime(), unverifiedSince: -1},
	}
	i, _ := slices.BinarySearchFunc(c.peers, id, func(p *peer, id NodeID) int { return cmp.Compare(p.id, id) })
	c.peers = slices.Insert(c.peers, i, p)
	return p
}

// countVerifiedPeers returns the number of peers that are heard and verified.
func (c *Core) countVerifiedPeers() int {
	n := 0
	for _, p := range c.peers {
		if p.heard && c.isVerified(p) {
			n++
		}
	}
	return n
}

// isDeaf reports whether p has echoed none of this node's recent heartbeats.
func (c *Core) isDeaf(p *peer) bool {
	return c.now-max(p.echoedSentAt, p.heardSince) > c.deafTimeout()
}

// isLongDeaf reports whether p has been deaf for a whole lease, which is too long for a taker.
// Stalls of this node do not count, as it sent nothing to echo.
func (c *Core) isLongDeaf(p *peer) bool {
	return c.listeningTime()-p.listening.echoedSentAt > c.cfg.Lease
}

// hasFreshEcho reports whether p is heard and has echoed a recent heartbeat, so that the two
// nodes hear each other now.
func (c *Core) hasFreshEcho(p *peer) bool {
	return p.heard && c.now-p.echoedSentAt <= c.deafTimeout()
}

// wakeWhenPeerTurnsDeaf asks for a Wake when a peer becomes deaf. The lease can then be renewed
// without its ack; the next tick would be too late.
func (c *Core) wakeWhenPeerTurnsDeaf() {
	if c.kernel.open.Empty() || c.usesMajority() {
		return
	}
	for _, p := range c.peers {
		if p.isHeardDirector() && !c.isDeaf(p) {
			c.requestWake(max(p.echoedSentAt, p.heardSince) + c.deafTimeout() + time.Microsecond)
		}
	}
}

// isHeardByOthers reports whether a node other than p hears this node. If so, and p does not
// hear this node, then the fault is p's. p may be nil.
func (c *Core) isHeardByOthers(p *peer) bool {
	if c.pingsShowDeaf(p) {
		return true
	}
	for _, q := range c.peers {
		// Another run of p than the one that sends its heartbeats counts as another node.
		other := q != p || q.proof.verifiedInc != q.hb.Inc
		if p != nil && !c.hasBug(bugTrustsOldEchoes) && c.isVerified(p) && q != p &&
			(q.left || c.listeningTime()-max(q.listening.echoedSentAt, q.listening.ackedSentAt) > c.deafTimeout()) {
			// q heard this node no later than p did, so perhaps nobody hears this node now.
			continue
		}
		if q != p && c.hasFreshEcho(q) || other && c.now-q.proof.lastProofAt < c.cfg.Lease {
			return true
		}
	}
	return false
}

// pingsShowDeaf reports whether the ping nodes show that p is deaf: they answer this node, but
// not p. If they answer both, only the path between the two is broken.
func (c *Core) pingsShowDeaf(p *peer) bool {
	return c.health.lastPingAt > 0 && c.now-c.health.lastPingAt <= c.deafTimeout() &&
		(p == nil || !c.isVerified(p) || p.hb.Reach == 0 || c.hasBug(bugPingProvesDeafness))
}

// hearsNobody reports whether p receives nothing at all. Then it serves no clients
// either, as their frames take the same path as heartbeats.
func (c *Core) hearsNobody(p *peer) bool {
	return p.heard && len(p.hb.Heard) == 0 && c.isDeaf(p) && c.isHeardByOthers(p) &&
		c.listeningTime()-p.listening.sendingUnprovenAt > c.deafTimeout() && !c.leaveExplainsEmptyList(p)
}

// isLiveDirector reports whether p is a director whose open buckets serve clients. Such a
// director is heard, hears some node, and is no replay.
func (c *Core) isLiveDirector(p *peer) bool {
	return p.isHeardDirector() && !c.isReplay(p) && !c.hearsNobody(p)
}

// leaveExplainsEmptyList reports whether another node's recent leave may be why p lists nobody
// as heard. The empty list then shows deafness only after the silence timeout (H6).
func (c *Core) leaveExplainsEmptyList(p *peer) bool {
	if c.listeningTime()-p.listening.listedAnyAt > c.maxLeaseWait+c.silenceTimeout(p) {
		// The list was already empty before any such leave.
		return false
	}
	for _, q := range c.peers {
		if q != p && q.left && c.silentFor(q) <= c.silenceTimeout(q) {
			return true
		}
	}
	return false
}

// isSuspected reports whether renewals treat p as dead. A peer that was deaf when last
// heard is never suspected: it may be taking over.
func (c *Core) isSuspected(p *peer) bool {
	return c.isOverdue(p) && p.lastHeardAt-p.echoedSentAt <= c.deafTimeout()
}

// isOverdue reports whether a heartbeat of p is missing.
func (c *Core) isOverdue(p *peer) bool {
	return p.missedTicks >= suspectAfterTicks && c.now-p.lastHeardAt > c.cfg.Interval*5/4
}

// PunctualPeers returns the number of peers whose heartbeats arrive on time. It falls within
// three ticks of a peer's death.
func (c *Core) PunctualPeers() (peers int) {
	for _, p := range c.peers {
		if p.heard && !c.isOverdue(p) {
			peers++
		}
	}
	return peers
}

// anyPeerServes reports whether any heard peer holds a bucket. A taker counts too: when a
// whole share moves, nothing is open for a moment, and a newcomer must not mistake that for a
// cold start.
func (c *Core) anyPeerServes() bool {
	for _, p := range c.peers {
		if p.heard && (!p.hb.Open.Empty() || !p.hb.Rest.Empty()) && !c.isReplay(p) {
			return true
		}
	}
	return false
}

// hasConflictingNode reports whether a foreign node, a clone or an address conflict was seen
// recently. A newcomer does not join meanwhile.
func (c *Core) hasConflictingNode() bool {
	for _, p := range c.peers {
		if p.isForeign() && c.now-p.lastHeardAt < foreignTimeout && !c.isReplay(p) {
			return true
		}
	}
	return c.hasClone() || c.now-c.join.addressConflictAt < foreignTimeout
}

// hasClone reports whether another machine uses this node's name.
func (c *Core) hasClone() bool { return c.now-c.join.cloneHeardAt < foreignTimeout }

// isDisplacedByClone reports whether another machine serves under this node's name, or soon
// may. This node then sends no heartbeats and does not vote.
func (c *Core) isDisplacedByClone() bool { return c.hasClone() && c.state == Joining }

// isBlockedByForeignNode reports whether a foreign node may have buckets open. This node then gains
// none.
func (c *Core) isBlockedByForeignNode() bool {
	for _, p := range c.peers {
		if p.isForeign() && p.foreignMayHold && c.now-p.lastHeardAt < foreignTimeout && !c.isReplay(p) {
			return true
		}
	}
	return false
}
