package membership

import "time"

const (
	// maxTimerLateness is how late a kernel timer may expire: 6 jiffies at HZ=250. It is part
	// of L_w.
	maxTimerLateness = 24 * time.Millisecond
	// sentRingSize is how many sent heartbeats are remembered.
	sentRingSize = 64
	// maxPeers bounds the table of nodes ever heard.
	maxPeers = 64
	// maxExtraHeartbeats bounds the heartbeats that are sent between two ticks.
	maxExtraHeartbeats = 8
	// messageBuffers is how many messages of one type a single input may ask to send.
	messageBuffers = 16
)

// A Core is one node's side of the protocol. It does no I/O and is not safe for concurrent
// use. All times are readings of one monotonic clock, whose origin does not matter. state.go
// has a diagram of the node's states.
type Core struct {
	cfg     Config
	id      NodeID
	cluster uint32
	// setWords is the size of a set of buckets on the wire, in 8-byte words.
	setWords int

	// now is the time of the input that is being handled.
	now       time.Duration
	startedAt time.Duration
	// nextWake is when Wake is due.
	nextWake time.Duration
	clock    clockState
	adaptive adaptiveState

	// state is set only by changeState.
	state     State
	join      joinState
	probation probationState
	health    healthState
	operator  operatorState

	// peers are the other nodes, sorted by id.
	peers []*peer
	clone cloneState
	// maxLeaseWait is the longest L_w that this node has heard of.
	maxLeaseWait time.Duration

	// These fields are this node's state as a holder of buckets (rules H, S and R).
	kernel   kernelState
	lease    leaseState
	claims   claimState
	conflict conflictState
	handover handoverState
	division divisionState

	// These fields are its state as a voter (V), and its view of the assignment and the master (M).
	voter      voterState
	assignment assignmentState
	master     masterState

	// These fields hold the output that waits for the caller.
	out    outbox
	report reportState
	stats  Stats
}

// An outbox holds the pending actions. Its buffers are reused, to avoid allocations.
type outbox struct {
	actions []Action
	// spare is the buffer that Actions returned last. The two buffers take turns.
	spare []Action
	// draft is the next heartbeat. It is composed only for a comparison with last.
	draft Heartbeat
	// last is the newest heartbeat that was sent.
	last       Heartbeat
	heartbeats [messageBuffers]Heartbeat
	acks       [messageBuffers]Ack
	acksSent   int
	// extraHeartbeats counts the heartbeats that were sent since the last tick.
	extraHeartbeats int
	// proofsSent counts the proofs that were sent since the last tick.
	proofsSent int
}

// New returns a Core whose kernel table is closed (H1), at time now.
func New(cfg Config, now time.Duration) *Core {
	cfg.applyDefaults()
	c := &Core{
		cfg: cfg, id: ID(cfg.Node), cluster: ClusterID(cfg.Cluster), setWords: max(1, cfg.Buckets/64),
		now: now, startedAt: now, nextWake: never, maxLeaseWait: LeaseWait(cfg.Lease),
		clock:      clockState{lastTick: now, onTimeSince: now},
		adaptive:   newAdaptiveState(&cfg, now),
		join:       joinState{beganAt: now, cloneHeardAt: longAgo, addressConflictAt: longAgo},
		health:     healthState{lastFrameAt: now},
		lease:      leaseState{heldSince: now},
		assignment: assignmentState{seniority: noSeat},
		// Tokens begin at a random value, so that a late BarrierDone of an earlier run matches none.
		handover: handoverState{lastToken: cfg.Incarnation},
	}
	for b := range c.claims.releasedAt {
		c.claims.releasedAt[b] = longAgo
	}
	return c
}

// Successor returns a Core for the next run of the same node, with a new incarnation.
// Like a new Core it knows no peers and holds nothing. It inherits the gate, the
// machine's health, and the operator's drain, freeze and pin.
func (c *Core) Successor(cfg Config, now time.Duration) *Core {
	next := New(cfg, now)
	next.join.hasConnections, next.join.mayStartCold = c.join.hasConnections, c.join.mayStartCold
	h, was := &next.health, &c.health
	h.pingReach, h.lastPingAt, h.impaired = was.pingReach, was.lastPingAt, was.impaired
	h.degradeRequested, h.degraded = was.degradeRequested, was.degraded
	next.operator = operatorState{drain: c.operator.drain, freezeCount: c.operator.freezeCount, pin: c.operator.pin}
	next.report.reported.freezeCount = c.report.reported.freezeCount
	next.adaptive.backoffs = c.adaptive.backoffs
	return next
}

// never is later than every input, and longAgo is earlier.
const (
	never   = time.Duration(1<<63 - 1)
	longAgo = -time.Hour
)

// Actions returns the actions since the last call, in order. Call it after every input. The
// slice is valid until the next input.
func (c *Core) Actions() []Action {
	out := c.out.actions
	c.out.actions, c.out.spare = c.out.spare[:0], out
	return out
}

// NextWake returns when Wake is due. Ticks are due independently.
func (c *Core) NextWake() time.Duration { return c.nextWake }

// usesMajority reports whether the quorum is majority, and not lan.
func (c *Core) usesMajority() bool { return len(c.cfg.Voters) > 0 }

// maxUnrenewedHold returns how long buckets stay open after the last granted heartbeat was
// sent (H4). The kernel closes them after L in any case. Under majority half the lease is left
// to announce the release. Under lan an early release would only turn a short stall into a
// loss of the share.
func (c *Core) maxUnrenewedHold() time.Duration {
	if c.usesMajority() || c.hasBug(bugClosesEarly) {
		return c.cfg.Lease / 2
	}
	return c.cfg.Lease - c.cfg.Interval
}

// deafTimeout returns how old a peer's newest echo may be before the peer counts as deaf. The
// timeout is shorter than the kernel's lease, so that a deaf peer's missing acks do not end
// the lease.
func (c *Core) deafTimeout() time.Duration { return c.cfg.Lease * 5 / 12 }

// beginInput starts the handling of an input. It detects a stall before the Core acts on
// messages that were queued during the stall (H7).
func (c *Core) beginInput(now time.Duration) {
	c.now, c.clock.socketsDrained = now, false
	c.recordDelay(now - c.clock.lastTick - c.Interval())
	if now-max(c.clock.lastTick, c.clock.onTimeSince) > c.cfg.Lease && !c.hasBug(bugCountsOwnStall) {
		c.resetSilence()
		c.fence(reasonStalled)
	}
}

// Tick does the regular work, and sends a heartbeat (H2). It is due every Interval. Call it
// after all sockets were drained.
func (c *Core) Tick(now time.Duration) {
	c.beginInput(now)
	c.clock.socketsDrained = true
	c.out.extraHeartbeats, c.out.proofsSent = 0, 0
	late := c.recordTick()

	// Find out which peers are alive, and how fit this node is.
	c.countMissedTicks(late)
	c.expireSilentPeers()
	c.chooseLeaseLength()
	c.challengePeers()
	c.updateFitness()
	c.stepAsideIfIsolated()

	// Do the work that only a tick does.
	c.announceHalfOpenConns()
	c.withdrawSplitClaims()
	c.chooseTestClaims()
	c.endLingering()
	c.sendPendingEnter()

	// Act on the changes, as after any input, and announce the result.
	c.finishJoining()
	c.advance()
	c.sendHeartbeat()

	c.reportStateChanges()
	c.reportMasterChange()
	c.reportOverlap()
}

// Wake does the work that has become due since the last input. Call it after all sockets were
// drained.
func (c *Core) Wake(now time.Duration) {
	c.beginInput(now)
	c.clock.socketsDrained = true
	if now-c.clock.lastTick < 2*c.Interval() {
		c.expireSilentPeers()
	}
	c.finishInput()
}

func (c *Core) addAction(a Action) { c.out.actions = append(c.out.actions, a) }

// send queues m for the node to, or for all nodes if to is 0.
func (c *Core) send(to NodeID, m Message) {
	c.addAction(Action{Kind: Send, To: to, Message: m})
}

func (c *Core) newHeader() Header {
	return Header{c.cfg.Share, c.cluster, c.id, c.cfg.Incarnation}
}

// finishInput ends the handling of an input. It acts on the changes, and announces them at
// once.
func (c *Core) finishInput() {
	c.finishJoining()
	c.advance()
	if (c.hasNews() || c.isRetryDue()) && c.out.extraHeartbeats < c.extraHeartbeatLimit() {
		c.out.extraHeartbeats++
		c.sendHeartbeat()
	}
	c.reportStateChanges()
}

// extraHeartbeatLimit returns how many heartbeats may be sent between two ticks. Each makes
// work for all nodes, so a node that was late sends few. A node that wants buckets sends more,
// because free buckets are unserved until its claims arrive. A node with two divisions sends
// more too.
func (c *Core) extraHeartbeatLimit() int {
	switch {
	case c.division.step >= StepBoth:
		return maxExtraHeartbeats * 3 / 2
	case c.now-c.clock.onTimeSince < c.cfg.Lease:
		return 2
	case !c.out.draft.Want.Empty():
		return maxExtraHeartbeats * 3 / 2
	}
	return maxExtraHeartbeats
}

// advance takes all steps that the current state allows, and decides when Wake is due next.
func (c *Core) advance() {
	c.nextWake = never
	if c.cfg.Witness {
		c.finishLeaving()
		return
	}
	c.assignIfMaster()
	c.resolveConflicts()
	c.closeOnLeaseExpiry()
	c.closeRefusedBuckets()
	c.finishLeaving()
	c.advanceDivision()
	c.prepareTakeovers()
	c.reconcileFilter()
	c.renewLease()
	c.wakeWhenPeerTurnsDeaf()
	c.wakeWhenPeerTimesOut()
	if c.claims.retryAt > c.now {
		c.requestWake(c.claims.retryAt)
	}
}

// requestWake asks for a Wake no later than at.
func (c *Core) requestWake(at time.Duration) { c.nextWake = min(c.nextWake, at) }
