package membership

import (
	"time"

	"saru/partition"
)

const (
	// lateness is how late a kernel timer may expire: 6 jiffies at HZ=250. It is part
	// of L_w.
	lateness = 24 * time.Millisecond
	// ringSize is how many sent heartbeats are remembered.
	ringSize = 64
	// maxPeers bounds the table of nodes ever heard.
	maxPeers = 64
	// maxExtra bounds the heartbeats sent at once between two ticks.
	maxExtra = 8
	// scratch is how many messages of a kind one event may ask to send.
	scratch = 16
)

// A sentHB is a heartbeat of this node, with the answers so far.
type sentHB struct {
	n        uint64
	at       time.Duration
	listened time.Duration // the same by the listening clock
	lease    time.Duration // that the kernel gives it
	own      bool          // this node's own ledger voted for it
	open     partition.Set
	want     partition.Set
	acks     []vote

	shapes  shapes
	asks    uint64  // see Heartbeat.asks
	consent Consent // of this node's own ledger

	refused bool // an ack refused some bucket
}

type vote struct {
	from    NodeID
	granted partition.Set
	refused partition.Set
	consent Consent
}

// A Core is one node's side of the protocol. It does no I/O and is not safe
// for concurrent use. Times are monotonic, since any one origin.
// state.go draws its states.
type Core struct {
	cfg     Config
	id      NodeID
	cluster uint32
	words   int // size of a set on the wire, in 8-byte words

	now     time.Duration // of the current event
	started time.Duration
	wake    time.Duration // see Next
	clock   clockState
	pace    paceState

	// This node.
	state     State // set only by changeState
	join      joinState
	probation probationState
	health    healthState
	operator  operatorState

	// The other nodes.
	peers    []*peer // sorted by id
	namesake namesake
	maxLw    time.Duration // the longest L_w heard of

	// The holder (rules H, S and R).
	kernel   kernelState
	lease    leaseState
	claims   claimState
	conflict conflictState
	handover handoverState
	division divisionState

	// The voter (V), and the assignments (M).
	voter  voterState
	plan   planState
	leader leaderState

	// Output.
	out    outbox
	report reportState
	stats  Stats
}

// An outbox has the pending actions. Its buffers are reused, to avoid allocations.
type outbox struct {
	actions    []Action
	spare      []Action  // swapped with actions
	draft      Heartbeat // the next heartbeat, to compare with last
	last       Heartbeat
	heartbeats [scratch]Heartbeat
	acks       [scratch]Ack
	ackN       int
	extra      int // heartbeats sent since the last tick
	proofs     int // proofs sent since the last tick
}

// New returns a Core whose kernel table is closed (H1), at time now.
func New(cfg Config, now time.Duration) *Core {
	cfg.defaults()
	c := &Core{
		cfg: cfg, id: ID(cfg.Node), cluster: ClusterID(cfg.Cluster), words: max(1, cfg.Buckets/64),
		now: now, started: now, wake: never, maxLw: Watch(cfg.Lease),
		clock:    clockState{lastTick: now, onTimeSince: now},
		pace:     newPace(&cfg, now),
		join:     joinState{began: now, cloneAt: longAgo, strangerAt: longAgo},
		health:   healthState{frameAt: now},
		lease:    leaseState{heldSince: now},
		plan:     planState{since: unlisted},
		handover: handoverState{token: cfg.Incarnation}, // so that a late BarrierDone of an earlier run matches no token
	}
	for b := range c.claims.releasedAt {
		c.claims.releasedAt[b] = longAgo
	}
	return c
}

// Times after and before all events.
const (
	never   = time.Duration(1<<63 - 1)
	longAgo = -time.Hour
)

// Actions returns the actions since the last call, in order. Call it after every
// event. The slice is valid until the next event.
func (c *Core) Actions() []Action {
	out := c.out.actions
	c.out.actions, c.out.spare = c.out.spare[:0], out
	return out
}

// Next returns when Wake is due. Ticks are due independently.
func (c *Core) Next() time.Duration { return c.wake }

func (c *Core) majority() bool { return len(c.cfg.Voters) > 0 }

// holdFor is how long buckets stay open after the last granted heartbeat was sent
// (H4). The kernel closes them after L in any case. Under majority half the lease is
// left to announce the release. Under lan an early release would only turn a short
// stall into a loss of the share.
func (c *Core) holdFor() time.Duration {
	if c.majority() || c.hasBug(closeEarly) {
		return c.cfg.Lease / 2
	}
	return c.cfg.Lease - c.cfg.Interval
}

// deafAfter is how old a peer's newest echo may be before the peer counts as deaf. It
// is shorter than the kernel's lease, so that a deaf peer's missing acks do not end
// that lease.
func (c *Core) deafAfter() time.Duration { return c.cfg.Lease * 5 / 12 }

// begin starts every event. It detects a stall before the Core acts on input that was
// queued during the stall (H7).
func (c *Core) begin(now time.Duration) {
	c.now, c.clock.drained = now, false
	c.delayed(now - c.clock.lastTick - c.Interval())
	if now-max(c.clock.lastTick, c.clock.onTimeSince) > c.cfg.Lease && !c.hasBug(countStalledSilence) {
		c.resetSilence()
		c.fence(whyLate)
	}
}

// Tick is due every Interval, after all sockets were drained (H2).
func (c *Core) Tick(now time.Duration) {
	c.begin(now)
	c.clock.drained = true
	late := c.slept()
	c.out.extra = 0
	for _, p := range c.peers {
		if !p.heard {
			continue
		}
		if p.missed++; late {
			p.missed = 0
		}
	}
	c.countSilence()
	c.adapt()
	c.probeAll()
	c.judgeSelf()
	c.stepAsideIfIsolated()
	c.give()
	c.yield()
	c.doubtApart()
	c.endLinger()
	c.repeatEnter()
	c.finishJoining()
	c.step()
	c.heartbeat()
	c.observe()
	c.observeMaster()
	c.observeOverlap()
}

// countSilence marks peers as unheard that have been silent for too long by the
// listening clock (H8).
func (c *Core) countSilence() {
	for _, p := range c.peers {
		if p.heard && c.silentFor(p) > c.silence(p) {
			p.heard = false
		}
	}
}

// silentFor returns for how long p has not been heard while this node listened.
func (c *Core) silentFor(p *peer) time.Duration { return c.listened() - p.listened.rx }

func (c *Core) silence(p *peer) time.Duration {
	if c.hasBug(takerDoesNotWait) {
		return 3 * c.cfg.Interval
	}
	if p.heard && c.shortSilenceCounts(p) {
		return Watch(max(p.hb.Lease, c.pace.lease))
	}
	return Watch(max(p.longest, c.cfg.Lease))
}

// Wake does the work that has become due since the last event. Call it after all
// sockets were drained.
func (c *Core) Wake(now time.Duration) {
	c.begin(now)
	c.clock.drained = true
	if now-c.clock.lastTick < 2*c.Interval() {
		c.countSilence()
	}
	c.finish()
}

// ours reports whether a message is for our cluster and share.
func (c *Core) ours(h *Header) bool {
	if h.Cluster != c.cluster || h.Share != c.cfg.Share {
		c.stats.ForeignCluster++
		return false
	}
	return true
}

// Receive acts on one authenticated message. The caller takes now after reading it
// (V2). The Core retains an assignment; the caller may reuse any other message.
func (c *Core) Receive(now time.Duration, m Message) {
	c.begin(now)
	h := m.header()
	if !c.ours(h) {
		return
	}
	if h.From == c.id {
		c.ownName(m)
		return
	}
	fences, news := c.stats.Fences, true
	switch m := m.(type) {
	case *Heartbeat:
		news = c.heartbeatFrom(m)
	case *Ack:
		news = c.ackFrom(m)
	case *Assignment:
		c.adopt(m)
	case *Fetch:
		c.fetchFrom(m)
	case *Probe:
		c.prove(m)
	case *Proof:
		c.proofFrom(m)
	}
	if !news && c.stats.Fences == fences {
		return // a copy from another path, as half of all messages are
	}
	c.finish()
}

// ownName acts on a message from another machine with this node's name. If both are
// newcomers, or both serve, the one with the lower host wins.
func (c *Core) ownName(m Message) {
	switch m := m.(type) {
	case *Probe:
		c.prove(m)
		return
	case *Proof:
		if m.Inc != c.cfg.Incarnation && m.To == c.id && m.ToInc == c.cfg.Incarnation {
			c.namesake.alive = m.Inc
		}
		return
	}
	hb, ok := m.(*Heartbeat)
	if !ok || hb.Inc == c.cfg.Incarnation || hb.Host == c.cfg.Host {
		return
	}
	c.stats.OwnName++
	lower, lives := hb.Host < c.cfg.Host, c.namesakeLives(hb.Inc)
	switch {
	case c.state == Joining:
		switch {
		case !lives && c.namesakeReplayed():
			c.join.cloneAt = longAgo
		case lower || hb.State != Joining:
			c.join.cloneAt = c.now
		}
	case lower && hb.State != Joining && lives:
		c.join.cloneAt = c.now
		c.fence(whyClone)
		c.finish()
	}
}

// Frame notes that an authentic message came as a frame to the shared MAC. The
// clients' packets take the same path.
func (c *Core) Frame(now time.Duration, m Message) {
	if h := m.header(); h.Cluster == c.cluster && h.Share == c.cfg.Share && h.From != c.id {
		c.now, c.health.frameAt = now, now
	}
}

// Foreign notes a message for which Decode returned ErrVersion. It shows only that its
// sender exists.
func (c *Core) Foreign(now time.Duration, m Message) {
	c.begin(now)
	h := m.header()
	if !c.ours(h) || h.From == c.id {
		return
	}
	c.stats.ForeignVersion++
	if p := c.addPeer(h.From); p != nil && !c.livesOn(p, h.Inc) {
		p.mismatch, p.holds, p.lastRx, p.heard = versionMismatch, true, now, false
		p.proof.unreadableAt = now
	}
}

// Stranger notes that a host serves the share without sending heartbeats: it answers
// ARP for the VIP, say. A newcomer stays out for some seconds.
func (c *Core) Stranger(now time.Duration) { c.now, c.join.strangerAt = now, now }

func (c *Core) do(a Action) { c.out.actions = append(c.out.actions, a) }

func (c *Core) send(to NodeID, m Message) {
	c.do(Action{Kind: Send, To: to, Message: m})
}

func (c *Core) head() Header {
	return Header{c.cfg.Share, c.cluster, c.id, c.cfg.Incarnation}
}

// finish ends every event. It acts on the changes, and announces them at once.
func (c *Core) finish() {
	c.finishJoining()
	c.step()
	if (c.changed() || c.retries()) && c.out.extra < c.extras() {
		c.out.extra++
		c.heartbeat()
	}
	c.observe()
}

// extras is how many heartbeats may be sent between two ticks. Each makes work for all
// nodes, so a node that was late sends few. A node with claims sends more, as free
// buckets are unserved until the claims arrive. So does a node with two divisions.
func (c *Core) extras() int {
	switch {
	case c.division.step >= StepBoth:
		return maxExtra * 3 / 2
	case c.now-c.clock.onTimeSince < c.cfg.Lease:
		return 2
	case !c.out.draft.Want.Empty():
		return maxExtra * 3 / 2
	}
	return maxExtra
}

func (c *Core) step() {
	c.wake = never
	if c.cfg.Witness {
		c.depart()
		return
	}
	c.lead()
	c.settleConflicts()
	c.guard()
	c.closeRefused()
	c.depart()
	c.redivide()
	c.prepare()
	c.steer()
	c.confirm()
	c.watchDeaf()
	for _, p := range c.peers {
		if at := c.now + c.silence(p) - c.silentFor(p); p.heard && at > c.now {
			c.later(at + time.Microsecond)
		}
	}
	if c.claims.retryAt > c.now {
		c.later(c.claims.retryAt)
	}
}

// later asks for a Wake at time at.
func (c *Core) later(at time.Duration) { c.wake = min(c.wake, at) }
