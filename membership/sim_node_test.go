package membership

import (
	"slices"
	"time"

	"saru/partition"
)

// A simNode is a simulated machine: a daemon with its Core, and a kernel.
type simNode struct {
	w     *world
	index int
	name  string
	// cachedName is the name for which cachedID was computed.
	cachedName string
	cachedID   NodeID
	witness    bool
	// nextVersion is set if the node sends the next version of the wire format.
	nextVersion bool
	// upgradeAtStart sets nextVersion from the next start on.
	upgradeAtStart bool
	// neverSynced is set if the node's syncd never becomes synced.
	neverSynced bool
	core        *Core
	// releasedCore, if not nil, is a Core of a released version that runs instead of core.
	releasedCore simCore
	// release, if not nil, is the released version that the node runs from its next start on.
	release *release
	// onStart, if not nil, is called with each new Core, before any input.
	onStart func()
	// run changes at each start and kill. Scheduled events of another run are dropped.
	run       int
	up        bool
	clockRate float64
	// clockLag is for how long the node's clock has stood still.
	clockLag     time.Duration
	stalledUntil time.Duration
	inbox        []func()
	pending      []simAction
	// pendingBuf is the buffer that pending reuses.
	pendingBuf []simAction
	// wakeAt is the time of the last requested Wake, by the node's clock.
	wakeAt     time.Duration
	nextTickAt time.Duration
	kernel     simKernel
	leaving    bool
	// caughtUpAt is when the node last got each other node's connections.
	caughtUpAt [maxSimNodes]time.Duration
	startedAt  time.Duration
	// reboots counts the starts of the machine, each of which gives it another Config.Host.
	reboots uint64
	// hasSent is set once this run has sent a heartbeat.
	hasSent  bool
	eventLog *[]Event
	// sent holds the node's heartbeats, in worlds with replays.
	sent [][]byte
	// reportedOpen are the buckets that are open according to the node's events.
	reportedOpen partition.Set

	// lastCalmAt is when a second with few heartbeats last ended.
	lastCalmAt           time.Duration
	lease, interval, arm time.Duration

	// noCarrier is set while the node's link is down.
	noCarrier bool
	// deaf is set while nothing reaches the node, not even clients.
	deaf bool
	// mute is set while nothing that the node sends arrives.
	mute bool
	// inbound and outbound are the faults of the node's own link.
	inbound, outbound linkFault
	// lastReceivedAt is when a message last arrived, and starvedUntil when one last ended a long pause.
	lastReceivedAt, starvedUntil time.Duration
	// olderFramesUntil is when the first frame arrives that was sent after the last takeover of its buckets.
	olderFramesUntil time.Duration
	// takenBuckets are the buckets that others have taken from the node while it got older frames.
	takenBuckets partition.Set
	// endedQueue is the last queue that has ended, and since says when.
	endedQueue linkFault
	// missesRouter is set while a split keeps the node from the router.
	missesRouter bool
	// hearsNeighbour is set while a host that is no client answers instead.
	hearsNeighbour bool
	// linkChecks counts the actions CheckLink.
	linkChecks int
	// conflictUntil is until when an address conflict may keep the node from joining.
	conflictUntil time.Duration
	// pingNodes is the number of ping nodes that answer the node.
	pingNodes int
	// lanEvidence is whom the node hears while the LAN is split.
	lanEvidence LANEvidence
	// lastPinglessAt is when no ping node last answered.
	lastPinglessAt time.Duration
	// secondBeganAt is the start of the second in which heartbeats and assignments are being
	// counted.
	secondBeganAt time.Duration
	// heartbeatsInSecond counts the heartbeats since secondBeganAt.
	heartbeatsInSecond int
	// assignmentsBefore is how many assignments the node had made at secondBeganAt.
	assignmentsBefore uint64
}

// A simAction is an Action with its message as it goes over the wire.
type simAction struct {
	lease time.Duration
	kind  Kind
	n     uint64
	to    NodeID
	wire  []byte
	// isOnePath is Action.IsOnePath. framedNodes then has a bit for each node that gets no datagram.
	isOnePath   bool
	framedNodes uint16
	// action is a copy of an Apply, a Barrier or an Enter. It is a pointer because the sets
	// make it big.
	action *Action
}

// id returns the node's id. A node may change its name.
func (n *simNode) id() NodeID {
	if n.cachedName != n.name {
		n.cachedName, n.cachedID = n.name, ID(n.name)
	}
	return n.cachedID
}

func (n *simNode) localTime() time.Duration {
	return time.Duration(float64(n.w.now)*n.clockRate) - n.clockLag
}

// trueDuration returns how long a duration d really takes on a clock with the given rate.
func trueDuration(d time.Duration, rate float64) time.Duration {
	return time.Duration(float64(d) / rate)
}

func (n *simNode) start() {
	n.w.hash.addStats(n)
	n.run++
	n.startedAt, n.hasSent, n.conflictUntil, n.assignmentsBefore = n.w.now, false, 0, 0
	n.chooseLease()
	n.nextVersion = n.upgradeAtStart || n.w.faults.mixedVersions && (n.index == 1 || n.run > 1 && n.w.chance(0.7))
	n.up, n.stalledUntil, n.inbox, n.pending, n.leaving, n.reportedOpen = true, 0, nil, nil, false, partition.Set{}
	n.wakeAt = never
	k := &n.kernel
	k.updateAdmitTimes(n.w.now)
	// A start closes the kernel's table (H1).
	k.open, k.established, k.leaseEndsAt, k.frozen = partition.Set{}, partition.Set{}, 0, false
	clear(k.armedUntil)
	cfg := Config{
		Node: n.name, Incarnation: n.w.Uint64() | 1, Host: n.reboots<<8 + uint64(n.index) + 1, Cluster: "c", Share: 1, Shape: 7, Buckets: n.w.buckets,
		Lease: n.lease, Interval: n.interval, Arm: n.arm, Settle: 10 * time.Millisecond, Weight: 100, Frames: !n.w.faults.noFrames, HasOwnNetwork: n.w.faults.splitLAN, ChecksLink: true,
		// These timeouts are short enough to expire within a world.
		BarrierWait: 2 * time.Second, LeaveWithin: 10 * time.Second,
		Voters: n.w.configuredVoters(),
	}
	cfg.HasLocalConns = n.w.faults.localConns
	if n.w.faults.moves {
		cfg.Hysteresis = 400 * time.Millisecond
	}
	if n.w.faults.adaptive {
		cfg.Adaptive, cfg.CalmAfter, cfg.TrustAfter = true, 200*time.Millisecond, 500*time.Millisecond
		cfg.TrustPing = n.w.faults.trustPing
	}
	if n.w.faults.single && !n.witness {
		cfg.Single, cfg.Preference, cfg.FailbackDelay = true, n.w.preference(), n.w.faults.failbackDelay
	}
	if n.w.faults.gray {
		// As in the daemon, the probes have a hysteresis of their own.
		cfg.Hysteresis = n.interval
	}
	if n.witness {
		cfg.Witness, cfg.Shape, cfg.Buckets, cfg.Frames = true, 0, 0, false
	}
	if n.w.faults.changingServices && !n.witness {
		n.configureDivision(&cfg)
	}
	if n.w.faults.changingAddresses && !n.witness {
		n.configureAddresses(&cfg)
	}
	n.core, n.releasedCore = New(cfg, n.localTime()), nil
	if n.release != nil {
		n.releasedCore = n.release.newCore(cfg, n.localTime())
	}
	if n.onStart != nil {
		n.onStart()
	}
	n.activeCore().SetGate(n.localTime(), n.w.chance(0.9) && !n.neverSynced, true)
	n.activeCore().SetReach(n.localTime(), 1)
	n.w.logf(n, "starts, incarnation %x", n.core.cfg.Incarnation)
	n.nextTickAt = n.w.now
	run := n.run
	if n.w.faults.splitLAN {
		n.w.after(0, func() { n.surveyRegularly(run) })
	}
	n.w.after(n.w.randomDuration(0, n.w.interval), func() { n.tick(run) })
	if n.noCarrier {
		n.core.SetLink(n.localTime(), false)
	}
	if n.w.faults.pings && !n.witness {
		n.w.after(n.w.randomDuration(0, n.w.lease/3), func() { n.pingRegularly(run) })
	}
	n.w.after(300*time.Millisecond, func() {
		n.input(run, func() { n.activeCore().SetGate(n.localTime(), !n.neverSynced, true) })
	})
}

// chooseLease takes the world's lease. If leases are mixed it may take a half or a quarter of
// that. The lease changes only while all nodes can hear of the change, as the manual requires.
func (n *simNode) chooseLease() {
	if n.lease != 0 && (!n.w.faults.mixedLeases || n.w.faults.voterRestarts || n.w.cut != [2][maxSimNodes][maxSimNodes]bool{}) {
		return
	}
	part := time.Duration(1)
	if n.w.faults.mixedLeases {
		part = 1 << n.w.IntN(3)
	}
	n.lease, n.interval, n.arm = n.w.lease/part, n.w.interval/part, n.w.arm/part
	if keepsReleasedPace := n.w.faults.mixedVersions && n.index == 1; n.w.faults.quickTicks && !keepsReleasedPace {
		n.interval /= 2
	}
}

func (n *simNode) kill() {
	n.w.logf(n, "killed")
	n.w.recordFaultChange()
	n.up, n.leaving = false, false
	n.run++
}

// tick is the daemon's timer. It is due every interval, and runs as soon as the daemon does.
func (n *simNode) tick(run int) {
	if run != n.run {
		return
	}
	if n.isBusy() {
		n.w.at(max(n.stalledUntil, n.w.now+100*time.Microsecond), func() { n.tick(run) })
		return
	}
	n.drainInbox()
	if n.isBusy() {
		n.w.after(100*time.Microsecond, func() { n.tick(run) })
		return
	}
	n.maybeStall(0.003)
	if n.isBusy() {
		n.w.at(n.stalledUntil, func() { n.tick(run) })
		return
	}
	n.activeCore().Tick(n.localTime())
	n.takeActions()
	n.nextTickAt = max(n.nextTickAt+trueDuration(n.tickEvery(), n.clockRate), n.w.now)
	if n.w.faults.syncedTicks || *simTogether {
		every := n.tickEvery()
		n.nextTickAt = n.w.now + max(every/2, every-n.w.now%every) + n.w.randomDuration(0, 200*time.Microsecond)
	}
	n.w.at(n.nextTickAt, func() { n.tick(run) })
}

func (n *simNode) isBusy() bool { return n.w.now < n.stalledUntil || len(n.pending) > 0 }

// input delivers a message or a result to the daemon of the given run. It is queued while the
// daemon is busy.
func (n *simNode) input(run int, do func()) {
	if run != n.run {
		return
	}
	if !n.isBusy() {
		n.drainInbox()
	}
	if n.isBusy() {
		n.inbox = append(n.inbox, do)
		if len(n.inbox) == 1 {
			n.w.at(max(n.stalledUntil, n.w.now+50*time.Microsecond), func() { n.retryInbox(run) })
		}
		return
	}
	do()
	n.takeActions()
}

func (n *simNode) retryInbox(run int) {
	if run != n.run || len(n.inbox) == 0 {
		return
	}
	if !n.isBusy() {
		n.drainInbox()
	}
	if len(n.inbox) > 0 {
		n.w.at(max(n.stalledUntil, n.w.now+50*time.Microsecond), func() { n.retryInbox(run) })
	}
}

func (n *simNode) drainInbox() {
	for len(n.inbox) > 0 && !n.isBusy() {
		do := n.inbox[0]
		n.inbox = n.inbox[1:]
		do()
		n.takeActions()
	}
}

func (n *simNode) maybeStall(p float64) {
	if n.w.faults.frequentStalls {
		p *= 4
	}
	if n.w.faults.stalls && n.w.chance(p) {
		d := n.w.randomDuration(0, 100*time.Millisecond)
		if n.w.chance(0.3) {
			d = n.w.randomDuration(0, 3*time.Second)
		}
		n.stalledUntil = n.w.now + d
		n.w.logf(n, "stalls for %v", d)
	}
}

// checkEvents reads the Core's events, which must report every bucket that opens or closes.
func (n *simNode) checkEvents() {
	if n.releasedCore != nil {
		return
	}
	for _, e := range n.core.Events() {
		switch e.Kind {
		case Opened:
			n.reportedOpen = n.reportedOpen.Union(e.Buckets)
		case Closed:
			n.reportedOpen = n.reportedOpen.Minus(e.Buckets)
		case Overlapped:
			// With replays or delays the report may rest on old heartbeats.
			if n.w.excusedOverlaps == 0 && !n.w.faults.replays && n.w.faults.delay == 0 && !n.w.faults.queues {
				n.w.fail("%s raises a false alarm: %v", n.name, e)
			}
		}
		n.w.logf(n, "event: %v", e)
		n.w.hash.addEvent(n, &e)
		if n.eventLog != nil {
			*n.eventLog = append(*n.eventLog, e)
		}
	}
	if n.reportedOpen != n.core.holder.ReadBack().Open {
		n.w.fail("%s has %s open, and its events report %s", n.name, n.core.holder.ReadBack().Open, n.reportedOpen)
	}
	if n.core.stats.EventsLost > 0 {
		n.w.fail("%s lost events", n.name)
	}
}

// takeActions fetches the Core's events and actions after an input, and begins to perform the
// actions.
func (n *simNode) takeActions() {
	n.checkEvents()
	n.maybeFailAtStep()
	fresh := len(n.pending) == 0
	if fresh {
		n.pending = n.pendingBuf
	}
	actions := n.activeCore().Actions()
	n.w.hash.addActions(n, actions)
	for i := range actions {
		a := &actions[i]
		s := simAction{kind: a.Kind, n: a.N, to: a.To, lease: a.Lease}
		switch a.Kind {
		case Apply, Barrier, Enter:
			more := *a
			s.action = &more
		case Send:
			n.w.encodeBuf = a.Message.Append(n.w.encodeBuf[:0])
			s.wire = slices.Clone(n.w.encodeBuf)
			if a.IsOnePath {
				s.isOnePath, s.framedNodes = true, n.findFramedNodes()
			}
			if n.nextVersion {
				s.wire[1]++
				s.wire = append(s.wire, "what the next version adds"...)
			}
			if len(s.wire) > MaxMessage {
				n.w.fail("message of %d bytes", len(s.wire))
			}
		}
		n.pending = append(n.pending, s)
	}
	if fresh {
		n.pendingBuf = n.pending[:0]
	}
	n.performPending(n.run)
}

func (n *simNode) performPending(run int) {
	if run != n.run {
		return
	}
	for len(n.pending) > 0 {
		if n.w.now < n.stalledUntil {
			n.w.at(n.stalledUntil, func() { n.performPending(run) })
			return
		}
		n.maybeStall(0.0007)
		if n.w.now < n.stalledUntil {
			continue
		}
		a := n.pending[0]
		n.pending = n.pending[1:]
		n.perform(run, a)
	}
	n.pending = nil
	if at := n.activeCore().NextWake(); at != never && at != n.wakeAt {
		n.wakeAt = at
		n.w.at(time.Duration(float64(at+n.clockLag)/n.clockRate)+time.Microsecond, func() {
			n.wakeAt = never
			if run == n.run && n.activeCore().NextWake() <= n.localTime() {
				n.w.paths.wakes++
				n.input(run, func() { n.activeCore().Wake(n.localTime()) })
			}
		})
	}
	if n.leaving && n.activeCore().HasLeft() {
		n.w.logf(n, "left")
		n.kill()
		n.w.after(n.w.randomDuration(10*time.Millisecond, time.Second), n.start)
	}
}

// performBarrier answers a Barrier after a while, as the daemon does when syncd has caught up.
// Under faults some are never answered.
func (n *simNode) performBarrier(run int, a *Action) {
	w := n.w
	d := w.randomDuration(0, 200*time.Millisecond)
	if !w.faults.plannedOnly && !w.faults.soundMirror && w.chance(0.1) {
		return
	}
	w.after(d, func() {
		if run != n.run {
			return
		}
		for _, o := range w.nodes {
			if o.id() == a.To && !a.Back {
				n.caughtUpAt[o.index] = w.now
			}
		}
		n.input(run, func() { n.activeCore().BarrierDone(n.localTime(), a.N) })
	})
}

// receive delivers a message to the node's daemon.
func (n *simNode) receive(path int, b []byte) {
	if n.isBusy() || len(n.inbox) > 0 {
		n.input(n.run, func() { n.handleMessage(path, b) })
		return
	}
	// The usual case does without the closure, which would be allocated for each message.
	n.handleMessage(path, b)
	n.takeActions()
}

func (n *simNode) handleMessage(path int, b []byte) {
	if n.releasedCore != nil {
		n.releasedCore.receiveBytes(n.localTime(), path == 1, b)
		return
	}
	m, err := n.w.recentMessages.decode(b)
	if err != nil {
		n.w.fail("undecodable message: %v", err)
		return
	}
	if path == 1 {
		n.core.NoteFrame(n.localTime(), m)
	}
	n.core.Receive(n.localTime(), m)
	n.spendMessageCost()
}
