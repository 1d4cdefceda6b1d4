package membership

import (
	"time"

	"saru/internal/claim"
)

const (
	// maxPeers bounds the table of nodes ever heard.
	maxPeers = 64
	// maxHeartbeatsBetweenTicks bounds the heartbeats that are sent between two ticks.
	maxHeartbeatsBetweenTicks = 8
	// messageBuffersPerType is the number of reusable buffers for outgoing heartbeats, and for
	// acks. It bounds how many of each a single input may ask the caller to send.
	messageBuffersPerType = 16
)

// A Core is one node's side of the protocol. It does no I/O and is not safe for concurrent
// use. All times are readings of one monotonic clock, whose origin does not matter. state.go
// has a diagram of the node's states.
type Core struct {
	cfg       Config
	id        NodeID
	clusterID uint32
	// bucketSetWords is the size of a set of buckets on the wire, in 8-byte words.
	bucketSetWords int

	// now is the time of the input that is being handled.
	now       time.Duration
	startedAt time.Duration
	// nextWakeAt is when the caller must next call Wake.
	nextWakeAt time.Duration
	// stepCount counts the calls of takeDueSteps.
	stepCount     uint64
	clock         clockState
	adaptiveLease adaptiveLeaseState

	// state is set only by changeState.
	state    State
	join     joinState
	health   healthState
	link     linkState
	lanSplit lanSplitState
	paths    pathState
	operator operatorState
	primary  primaryState
	fileChangeSlot

	// peers are the other nodes, sorted by id.
	peers []*peer
	clone cloneState
	// maxLeaseWait is LeaseWait of the longest lease that this node has heard of. Any node's
	// lease has ended after that time.
	maxLeaseWait time.Duration

	// These fields track the buckets that this node claims, opens and hands over (rules H, S
	// and R in docs/internals/protocol.md).
	holder   *claim.Holder
	claims   claimState
	conflict conflictState
	standing standingState
	failback failbackState
	handover handoverState
	division divisionState

	// These fields hold this node's promises as a voter (rules V), and its view of the
	// assignment and the master (rules M).
	voter *claim.Voter
	// divisionPromises records which divisions each holder uses. It has at most maxPeers elements.
	divisionPromises []divisionPromise
	leaseReports     leaseReports
	assignment       assignmentState
	master           masterState

	// These fields hold the output that waits for the caller.
	outbox    outbox
	reporting reportState
	stats     Stats
}

// An outbox holds the pending actions. Its buffers are reused, to avoid allocations.
type outbox struct {
	actions []Action
	// spareActions is the buffer that Actions returned last. The two buffers take turns.
	spareActions []Action
	// draftHeartbeat is what the next heartbeat would contain. It is only compared with
	// lastHeartbeat, to see whether a change must be announced before the next tick.
	draftHeartbeat Heartbeat
	// lastHeartbeat is the newest heartbeat that was sent.
	lastHeartbeat    Heartbeat
	sentHeartbeats   [claim.RememberedRounds]sentHeartbeat
	heartbeatBuffers [messageBuffersPerType]Heartbeat
	ackBuffers       [messageBuffersPerType]Ack
	acksSent         int
	// heartbeatsSinceTick counts the heartbeats that were sent since the last tick.
	heartbeatsSinceTick int
	// isHeartbeatDue is set if a heartbeat must be sent at once, even if it has no news.
	isHeartbeatDue bool
	// proofsSinceTick counts the proofs that were sent since the last tick.
	proofsSinceTick int
}

// New returns a Core that starts at time now. The caller must have closed all buckets in the
// kernel's filter (rule H1).
func New(cfg Config, now time.Duration) *Core {
	cfg.applyDefaults()
	c := &Core{
		cfg: cfg, id: ID(cfg.Node), clusterID: ClusterID(cfg.Cluster), bucketSetWords: max(1, cfg.Buckets/64),
		now: now, startedAt: now, nextWakeAt: never, maxLeaseWait: LeaseWait(cfg.Lease),
		clock:         clockState{lastTickAt: now, ticksOnTimeSince: now},
		adaptiveLease: newAdaptiveLeaseState(&cfg, now),
		join:          joinState{listeningBeganAt: now, cloneHeardAt: longAgo, addressConflictAt: longAgo},
		health:        healthState{lastSharedMACFrameAt: now, lackedQuorumAt: longAgo},
		link:          newLinkState(),
		paths:         pathState{lastDoubtAt: now, steadyDelay: minSteadyDelay},
		holder:        claim.NewHolder(now, cfg.Buckets, cfg.Lease),
		voter:         newVoter(&cfg, now),
		assignment:    assignmentState{seniority: noSeniority},
		// Tokens begin at a random value, so that a late BarrierDone of an earlier run matches
		// none.
		handover: handoverState{lastActionToken: cfg.Incarnation},
	}
	for b := range c.claims.peerReleasedAtByBucket {
		c.claims.peerReleasedAtByBucket[b] = longAgo
	}
	return c
}

// Successor returns a Core for the next run of the same node, with a new incarnation. Like a
// new Core it knows no peers and holds nothing. It inherits the values of SetGate, the
// machine's health, and the operator's drain, freeze and pin.
func (c *Core) Successor(cfg Config, now time.Duration) *Core {
	next := New(cfg, now)
	next.join.connections = c.join.connections
	next.fileChangeSlot = c.fileChangeSlot
	h := &next.health
	was := &c.health
	h.reachablePingNodes = was.reachablePingNodes
	h.lastPingReplyAt = was.lastPingReplyAt
	h.fewerPingNodes = was.fewerPingNodes
	h.degradeRequested = was.degradeRequested
	h.degraded = was.degraded
	h.trackers = was.trackers
	h.lacksConnections = was.lacksConnections
	h.forwarding = was.forwarding
	next.primary = c.primary
	next.operator.drainRequested = c.operator.drainRequested
	next.operator.freezeToggleCount = c.operator.freezeToggleCount
	next.operator.pin = c.operator.pin
	next.SetResourceClaim(now, c.claimsResources())
	next.reporting.lastReported.freezeToggleCount = c.reporting.lastReported.freezeToggleCount
	next.adaptiveLease.shortLeaseBackoffs = c.adaptiveLease.shortLeaseBackoffs
	return next
}

// never and longAgo are sentinel times: later and earlier than the time of any input.
const (
	never   = time.Duration(1<<63 - 1)
	longAgo = -time.Hour
)

// Actions returns the actions since the last call, in order. Call it after every input. The
// slice is valid until the next input.
func (c *Core) Actions() []Action {
	out := c.outbox.actions
	c.outbox.actions = c.outbox.spareActions[:0]
	c.outbox.spareActions = out
	return out
}

// NextWake returns the time at which the caller must call Wake. The calls of Tick are due in
// addition.
func (c *Core) NextWake() time.Duration { return c.nextWakeAt }

// StepCount returns a number that grows whenever the Core has acted on its inputs. While it stays the
// same, Receive has only answered routine messages, and a caller need not look for changes.
func (c *Core) StepCount() uint64 { return c.stepCount }

// usesMajorityQuorum reports whether the quorum is majority, and not lan.
func (c *Core) usesMajorityQuorum() bool { return len(c.cfg.Voters) > 0 }

// beginInput is called first by the methods that pass an input to the Core. It sets the current
// time, and closes all buckets if the daemon was stalled for longer than a lease. That must
// happen before the Core acts on messages that were queued during the stall (rule H7).
func (c *Core) beginInput(now time.Duration) {
	c.now = now
	c.clock.socketsDrained = false
	c.recordDelay(now - c.clock.lastTickAt - c.Interval())
	if now-max(c.clock.lastTickAt, c.clock.ticksOnTimeSince) > c.cfg.Lease {
		c.restartSilenceTimers()
		c.fence(reasonStalled)
	}
}

// Tick does the regular work, and sends a heartbeat (rule H2). It is due every Interval. Call
// it after all sockets were drained.
func (c *Core) Tick(now time.Duration) {
	c.beginInput(now)
	c.clock.socketsDrained = true
	c.outbox.heartbeatsSinceTick = 0
	c.outbox.proofsSinceTick = 0
	late := c.recordTick()

	// Find out which peers are alive, and how fit this node is.
	c.countMissedTicks(late)
	c.evaluateLink(late)
	c.expireSilentPeers()
	c.chooseLeaseLength()
	c.challengePeers()
	c.updateFitness()
	c.noteSharedDegradation()
	c.updateStanding()
	c.updateFailback()
	c.announceAbsenceIfIsolated()

	// Do the work that only a tick does.
	c.announceHalfOpenConns()
	c.withdrawClaimsWithSplitVotes()
	c.chooseVacancyProbes()
	c.endLingering()
	c.sendPendingStageRequest()

	// Act on the changes, as after any input, and announce the result.
	c.finishJoining()
	c.takeDueSteps()
	c.sendHeartbeat()
	c.checkLinkIfDue()
	c.wakeWhenAcksAreDue()
	c.wakeWhenLeaveRepeatIsDue()

	c.reportStateChanges()
	c.reportMasterChange()
	c.reportOverlap()
}

// Wake does the work that has become due since the last input. Call it after all sockets were
// drained.
func (c *Core) Wake(now time.Duration) {
	c.beginInput(now)
	c.clock.socketsDrained = true
	if now-c.clock.lastTickAt < 2*c.Interval() {
		c.expireSilentPeers()
	}
	c.finishInput()
}

func (c *Core) addAction(a Action) { c.outbox.actions = append(c.outbox.actions, a) }

// send queues m for the node to, or for all nodes if to is 0.
func (c *Core) send(to NodeID, m Message) {
	c.addAction(Action{Kind: Send, To: to, Message: m})
}

func (c *Core) newHeader() Header {
	return Header{c.cfg.Share, c.clusterID, c.id, c.cfg.Incarnation}
}

// finishInput is called last by the methods that pass an input to the Core. It takes the steps
// that the input has made possible, and sends a heartbeat at once if peers must learn of a
// change.
func (c *Core) finishInput() {
	c.finishJoining()
	c.takeDueSteps()
	mustRepeat := c.checkPromptAcks()
	isDue := c.needsImmediateHeartbeat() || c.isClaimRetryDue() || c.isLeaveRepeatDue() || mustRepeat
	if isDue && c.outbox.heartbeatsSinceTick < c.extraHeartbeatLimit() {
		c.outbox.heartbeatsSinceTick++
		c.sendHeartbeat()
	}
	c.wakeWhenAcksAreDue()
	c.wakeWhenLeaveRepeatIsDue()
	c.reportStateChanges()
}

// extraHeartbeatLimit returns how many heartbeats may be sent between two ticks. Each makes
// work for all nodes, so a node whose ticks were recently late sends few. A node that wants
// buckets sends more, because free buckets are unserved until its claims arrive. So does a
// node in the middle of a change of division.
func (c *Core) extraHeartbeatLimit() int {
	switch {
	case c.division.step >= StepBoth:
		return maxHeartbeatsBetweenTicks * 3 / 2
	case c.now-c.clock.ticksOnTimeSince < c.cfg.Lease:
		return 2
	case !c.outbox.draftHeartbeat.Want.Empty():
		return maxHeartbeatsBetweenTicks * 3 / 2
	}
	return maxHeartbeatsBetweenTicks
}

// takeDueSteps assigns, opens and closes buckets and renews the lease, as far as the current
// state allows. It also decides when Wake is due next.
func (c *Core) takeDueSteps() {
	c.stepCount++
	c.nextWakeAt = never
	if c.cfg.Witness {
		c.finishLeaving()
		return
	}
	c.updateWithdrawal()
	c.assignIfMaster()
	c.resolveConflicts()
	c.closeOnLeaseExpiry()
	c.closeRefusedBuckets()
	c.closeIfWithdrawn()
	c.finishLeaving()
	c.advanceDivisionChange()
	c.prepareTakeovers()
	c.reconcileFilter()
	c.renewLease()
	c.searchForLostDirectors()
	c.wakeWhenPeerTurnsDeaf()
	c.wakeWhenPeerTimesOut()
	if c.claims.retryAt > c.now {
		c.requestWake(c.claims.retryAt)
	}
}

// requestWake asks for a Wake no later than at.
func (c *Core) requestWake(at time.Duration) { c.nextWakeAt = min(c.nextWakeAt, at) }
