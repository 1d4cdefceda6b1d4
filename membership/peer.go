package membership

import (
	"cmp"
	"slices"
	"time"

	"saru/partition"
)

const (
	// suspectAfter is the number of ticks without a heartbeat after which renewals no
	// longer wait for a peer. After a third tick the rest of the kernel's lease would
	// be too short for a stall of our own.
	suspectAfter = 2
	// foreignFor is for how long a foreign heartbeat blocks newcomers.
	foreignFor = 5 * time.Second
)

// leaseUnit is the unit of Heartbeat.Longer.
const leaseUnit = 40 * time.Millisecond

// A peer is another node, as its heartbeats show it.
type peer struct {
	id       NodeID
	inc      uint64
	hb       Heartbeat // the newest, if known
	known    bool
	heard    bool
	left     bool // or has stepped aside
	emptied  bool // it drains, and has been without buckets since it began to
	mismatch mismatch
	holds    bool          // it is foreign, and may have buckets open
	lease    time.Duration // longest, as of its last proven heartbeat
	longest  time.Duration // lease of this run; an adaptive one may return to it at any time
	proof    proofState

	since    time.Duration // it has been heard without a break since then
	lastRx   time.Duration
	echoAt   time.Duration // when we sent the newest heartbeat that it echoed
	cloneAt  time.Duration // when another machine was last heard under its name
	missed   int           // ticks since its last heartbeat
	listened peerTimes

	fetched  time.Duration // when we last requested its assignment
	answered time.Duration // when we last sent it ours

	in   barrier       // we catch up with it
	back barrier       // it catches up with us
	gave partition.Set // its open buckets whose connections we have

	dividing barrier // for a change of division

	shown    string // its state in the last event
	shownInc uint64

	heardBuf  [MaxNodes]Echo
	votersBuf [MaxNodes]NodeID
}

// peerTimes are a peer's times by the listening clock.
type peerTimes struct {
	rx     time.Duration // its last heartbeat
	echo   time.Duration // our newest heartbeat that it echoed, or when it was first heard
	ack    time.Duration // our newest that it acked; only if its longer lease makes echoes rare
	list   time.Duration // when it last listed any node, or was first heard
	unsure time.Duration // when it was last heard while nothing showed that we can send
	doubt  time.Duration // when it was first heard without proof, or -1
}

// A mismatch is the reason why a peer is foreign.
type mismatch uint8

const (
	noMismatch      mismatch = iota
	shapeMismatch            // another share configuration, or other voters
	versionMismatch          // its messages are unreadable
)

// foreign reports whether this node cannot divide the share with p.
func (p *peer) foreign() bool { return p.mismatch != noMismatch }

// A barrier is a wait for the connections of some buckets. Its token is 0 if nothing
// is awaited.
type barrier struct {
	token uint64
	at    time.Duration
	set   partition.Set
}

// keep makes hb the newest heartbeat of p.
func (p *peer) keep(hb *Heartbeat) {
	if hb.Inc != p.hb.Inc {
		p.longest = 0
	}
	p.hb, p.known, p.longest = *hb, true, max(p.longest, hb.Lease)
	p.hb.Heard = append(p.heardBuf[:0], hb.Heard...)
	p.emptied = hb.State == Draining && (p.emptied || hb.Open.Empty())
	p.hb.Voters = append(p.votersBuf[:0], hb.Voters...)
}

func (p *peer) has(flag uint16) bool { return p.hb.Flags&flag != 0 }

// director reports whether p is heard and may have or take a share.
func (p *peer) director() bool { return p.heard && !p.has(FlagWitness) }

func (c *Core) peer(id NodeID) *peer {
	for _, p := range c.peers { // too few for a binary search to pay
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
			if !p.heard && (oldest < 0 || p.lastRx < c.peers[oldest].lastRx) {
				oldest = i
			}
		}
		if oldest < 0 {
			return nil
		}
		c.peers = slices.Delete(c.peers, oldest, oldest+1)
	}
	p := &peer{
		id: id, echoAt: longAgo, fetched: longAgo, answered: longAgo, cloneAt: longAgo,
		proof:    proofState{at: longAgo, probedAt: longAgo, unreadableAt: longAgo},
		listened: peerTimes{unsure: c.listened(), doubt: -1},
	}
	i, _ := slices.BinarySearchFunc(c.peers, id, func(p *peer, id NodeID) int { return cmp.Compare(p.id, id) })
	c.peers = slices.Insert(c.peers, i, p)
	return p
}

func (c *Core) countHeard() int {
	n := 0
	for _, p := range c.peers {
		if p.heard && c.proven(p) {
			n++
		}
	}
	return n
}

// deaf reports whether p has echoed none of our recent heartbeats.
func (c *Core) deaf(p *peer) bool {
	return c.now-max(p.echoAt, p.since) > c.deafAfter()
}

// lostUs reports whether p has been deaf for too long to be a taker. Our own stalls do
// not count, as we sent nothing to echo.
func (c *Core) lostUs(p *peer) bool { return c.listened()-p.listened.echo > c.cfg.Lease }

// mutual reports whether p and we hear each other now.
func (c *Core) mutual(p *peer) bool {
	return p.heard && c.now-p.echoAt <= c.deafAfter()
}

// watchDeaf asks for a Wake when a peer becomes deaf. The lease can then be renewed
// without its ack; the next tick would be too late.
func (c *Core) watchDeaf() {
	if c.kernel.open.Empty() || c.majority() {
		return
	}
	for _, p := range c.peers {
		if p.director() && !c.deaf(p) {
			c.later(max(p.echoAt, p.since) + c.deafAfter() + time.Microsecond)
		}
	}
}

// othersHearUs reports whether a node other than p hears us. If p does not, the fault
// is then p's.
func (c *Core) othersHearUs(p *peer) bool {
	if c.pinged(p) {
		return true
	}
	for _, q := range c.peers {
		other := q != p || q.proof.inc != q.hb.Inc // or another run of p than the one in its heartbeats
		if p != nil && !c.hasBug(oldVouchers) && c.proven(p) && q != p &&
			(q.left || c.listened()-max(q.listened.echo, q.listened.ack) > c.deafAfter()) {
			continue // it heard this node no later than p did: perhaps nobody hears it now
		}
		if q != p && c.mutual(q) || other && c.now-q.proof.at < c.cfg.Lease {
			return true
		}
	}
	return false
}

// pinged reports whether the ping nodes show that p is deaf: they answer us, but not
// p. If they answer both, only the path between the two is broken.
func (c *Core) pinged(p *peer) bool {
	return c.health.pingAt > 0 && c.now-c.health.pingAt <= c.deafAfter() &&
		(p == nil || !c.proven(p) || p.hb.Reach == 0 || c.hasBug(pingProvesDeafness))
}

// hearsNobody reports whether p receives nothing at all. Then it serves no clients
// either, as their frames take the same path as heartbeats.
func (c *Core) hearsNobody(p *peer) bool {
	return p.heard && len(p.hb.Heard) == 0 && c.deaf(p) && c.othersHearUs(p) &&
		c.listened()-p.listened.unsure > c.deafAfter() && !c.parted(p)
}

// present reports whether p is a director whose open buckets serve clients. It is
// heard, hears some node, and is no replay.
func (c *Core) present(p *peer) bool { return p.director() && !c.replayed(p) && !c.hearsNobody(p) }

// parted reports whether another node's recent leave may explain p's empty list of
// heard peers. An empty list then shows deafness only after the silence timeout (H6).
func (c *Core) parted(p *peer) bool {
	if c.listened()-p.listened.list > c.maxLw+c.silence(p) {
		return false // the list was empty before
	}
	for _, q := range c.peers {
		if q != p && q.left && c.silentFor(q) <= c.silence(q) {
			return true
		}
	}
	return false
}

// suspected reports whether renewals treat p as dead. A peer that was deaf when last
// heard is never suspected: it may be taking over.
func (c *Core) suspected(p *peer) bool {
	return c.tardy(p) && p.lastRx-p.echoAt <= c.deafAfter()
}

// tardy reports whether a heartbeat of p is missing.
func (c *Core) tardy(p *peer) bool {
	return p.missed >= suspectAfter && c.now-p.lastRx > c.cfg.Interval*5/4
}

// Punctual returns the number of peers whose heartbeats arrive on time. It falls within
// three ticks of a peer's death.
func (c *Core) Punctual() (peers int) {
	for _, p := range c.peers {
		if p.heard && !c.tardy(p) {
			peers++
		}
	}
	return peers
}

// served reports whether any heard peer holds a bucket. A taker counts: when a whole share
// moves, nothing is open for a moment, and a newcomer must not take that for a cold start.
func (c *Core) served() bool {
	for _, p := range c.peers {
		if p.heard && (!p.hb.Open.Empty() || !p.hb.Rest.Empty()) && !c.replayed(p) {
			return true
		}
	}
	return false
}

// strange reports whether a foreign node, a namesake or a stranger is present. A
// newcomer then stays out.
func (c *Core) strange() bool {
	for _, p := range c.peers {
		if p.foreign() && c.now-p.lastRx < foreignFor && !c.replayed(p) {
			return true
		}
	}
	return c.cloned() || c.now-c.join.strangerAt < foreignFor
}

// cloned reports whether another machine uses this node's name.
func (c *Core) cloned() bool { return c.now-c.join.cloneAt < foreignFor }

// displaced reports whether another machine serves under this node's name, or soon
// may. This node then sends no heartbeats and does not vote.
func (c *Core) displaced() bool { return c.cloned() && c.state == Joining }

// blocked reports whether a foreign node may have buckets open. This node then gains
// none.
func (c *Core) blocked() bool {
	for _, p := range c.peers {
		if p.foreign() && p.holds && c.now-p.lastRx < foreignFor && !c.replayed(p) {
			return true
		}
	}
	return false
}

// compatible reports whether hb's sender divides the same share by the same
// rules.
func (c *Core) compatible(hb *Heartbeat) bool {
	if c.cfg.Witness || hb.Flags&FlagWitness != 0 {
		return true
	}
	if hb.Shape != c.cfg.Shape && !c.sameBase(hb) || hb.Words != c.words || (len(hb.Voters) > 0) != c.majority() {
		return false
	}
	// Any majorities of two lists that differ in one voter share a voter.
	missing, extra := 0, 0
	for _, v := range c.cfg.Voters {
		if !slices.Contains(hb.Voters, v) {
			missing++
		}
	}
	for _, v := range hb.Voters {
		if !slices.Contains(c.cfg.Voters, v) {
			extra++
		}
	}
	return missing+extra <= 1
}

// sameBase reports whether hb's sender differs from this node at most in its services.
func (c *Core) sameBase(hb *Heartbeat) bool { return c.cfg.Base != 0 && hb.Change.Base == c.cfg.Base }

// heartbeatFrom acts on a peer's heartbeat, and reports whether it was new.
func (c *Core) heartbeatFrom(hb *Heartbeat) bool {
	p := c.addPeer(hb.From)
	if p == nil {
		c.stats.TooManyNodes++
		return true
	}
	if !c.compatible(hb) {
		c.stats.ForeignShape++
		if c.livesOn(p, hb.Inc) {
			return true
		}
		p.keep(hb)
		p.mismatch, p.lastRx, p.heard = shapeMismatch, c.now, false
		p.holds = hb.State != Joining || !hb.Open.Empty()
		c.doubt(p)
		return true
	}
	echoed := c.echo(hb)
	fresh := echoed != nil && c.now-echoed.at <= c.maxLw
	if fresh {
		c.proves(p, hb.Inc)
	}
	switch {
	case !p.known || p.foreign():
	case p.inc != hb.Inc && p.heard && !c.proven(p):
		// Of two runs of one node, the one that answers is no replay.
		if hb.Inc != p.proof.inc {
			c.stats.UnknownInc++
			c.doubt(p)
			return true
		}
		if p.hb.Host != hb.Host {
			p.cloneAt = c.now
		}
	case p.inc == hb.Inc && hb.N <= p.hb.N:
		c.stats.OldHeartbeats++
		return false
	case p.inc != hb.Inc && p.heard && p.hb.Host != hb.Host:
		// A restart closes the old run's table (H1); a start on another machine does
		// not.
		c.stats.Clones++
		p.cloneAt = c.now
		return true
	case p.inc != hb.Inc && p.heard && !fresh:
		// This may be a delayed heartbeat of an earlier run. Only a fresh echo shows a
		// newer run.
		c.stats.UnknownInc++
		return true
	}
	if !p.heard && c.countHeard() >= MaxNodes-1 {
		c.stats.TooManyNodes++
		return true
	}
	c.stats.Heartbeats++
	c.noteReleases(p, hb)
	if !p.heard || p.inc != hb.Inc || len(hb.Heard) > 0 {
		p.listened.list = c.listened()
	}
	if !p.heard || p.inc != hb.Inc {
		p.since, p.echoAt, p.listened.echo = c.now, longAgo, c.listened()
		p.in, p.back = barrier{}, barrier{}
	}
	if echoed != nil {
		p.echoAt, p.listened.echo = max(p.echoAt, echoed.at), max(p.listened.echo, echoed.listened)
	}
	p.keep(hb)
	p.inc, p.mismatch = hb.Inc, noMismatch
	p.lastRx, p.listened.rx, p.missed = c.now, c.listened(), 0
	p.left = p.has(FlagLeave) || p.has(FlagAside)
	p.heard = !p.left
	if fresh {
		c.proves(p, hb.Inc) // again, as p.hb is of this run now
	}
	if !c.proven(p) && c.dated(hb) {
		p.proof.inc = hb.Inc
	}
	if !c.othersHearUs(p) {
		p.listened.unsure = c.listened()
	}
	if c.doubt(p); c.proven(p) {
		p.lease = p.longest
		c.maxLw = max(c.maxLw, Watch(hb.Lease), Watch(time.Duration(hb.Longer)*leaseUnit))
	}
	if fresh { // a replay must neither freeze moves nor vouch for others
		c.operator.freeze = max(c.operator.freeze, hb.Freeze)
		c.hearPin(hb.Pin)
		c.confirmListed(hb)
	}
	if p.left {
		c.promise(hb, partition.Set{})
	} else if echoed != nil && c.now-echoed.at <= c.cfg.Lease/2 {
		// A node that does not hear us gets no promise: it would not learn of it,
		// and a deaf node's claims must not keep a bucket from the others.
		c.vote(hb)
	}
	p.gave = p.gave.Intersect(hb.Open)
	c.wantEpoch(p, hb.Epoch)
	return true
}

// echo returns our heartbeat that hb lists as heard, or nil.
func (c *Core) echo(hb *Heartbeat) *sentHB {
	for _, e := range hb.Heard {
		if e.Node == c.id && e.Inc == c.cfg.Incarnation {
			if s := &c.lease.sent[e.N%ringSize]; s.n == e.N && e.N != 0 {
				return s
			}
			return nil
		}
	}
	return nil
}

// noteReleases notes when a peer released buckets, for Config.Settle (S4).
func (c *Core) noteReleases(p *peer, hb *Heartbeat) {
	if !p.known {
		return
	}
	gone := p.hb.Open
	if !p.heard && !c.hasBug(settlesOnlyHeard) { // it may have had any bucket meanwhile
		gone = partition.FullSet(c.cfg.Buckets).Minus(hb.Open)
	}
	if p.inc == hb.Inc {
		gone = gone.Minus(hb.Open)
	}
	for b := range gone.All() {
		if b < MaxBuckets {
			c.claims.releasedAt[b] = c.now
		}
	}
}
