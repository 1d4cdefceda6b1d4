package membership

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"time"

	"saru/partition"
)

// The simulation runs real Cores in a simulated world, in virtual time and from one seed. Its
// kernels have drifting clocks and late timers. Transactions block, fail, or commit and then
// report failure, and rulesets are flushed. Daemons stall between any two actions, are killed
// and restart, and machines freeze. The network drops, delays, reorders, duplicates and cuts,
// for each path and direction.
//
// A client's frame may reach any two directors up to faults.skew apart. So two kernels must
// not admit the same bucket within that time of each other. The only exceptions are those that
// docs/internals/protocol.md states. Under lan, no path of heartbeats, even through third nodes, led
// from one director to the other when they began to admit, and they do not hear each other
// yet. Or a machine was frozen less than one lease ago.

const (
	simLease    = 300 * time.Millisecond
	simInterval = 50 * time.Millisecond
	simArm      = 100 * time.Millisecond
	simBuckets  = 16
	maxSimNodes = 16
)

// A faults value describes a world's cluster, and what goes wrong in it.
type faults struct {
	// syncedTicks makes all nodes tick at the same moments, as with synchronised clocks.
	syncedTicks bool
	// localConns gives each director connections that never end, in every bucket that it has had.
	localConns bool

	// drop, dup and delay are the probabilities that a message is lost, duplicated or delayed.
	drop, dup, delay float64
	// skew is how far apart a client's frame may reach two directors.
	skew                     time.Duration
	stalls, kills, cuts      bool
	slowFilter, flush, drain bool
	// frequentStalls makes stalls four times as likely.
	frequentStalls bool
	// shortLease makes all leases 60 ms long.
	shortLease bool
	// quickTicks makes nodes tick twelve times in a lease, as the daemon does in a long one. With
	// mixedVersions the second node keeps the pace of released versions.
	quickTicks bool
	// moves enables changes of weights, degradations, pins, and freezes of planned moves.
	moves bool
	// freezeMachines stops whole machines for a while, with their clocks.
	freezeMachines bool
	// oneCut cuts at most one pair of nodes at a time.
	oneCut bool
	// halves splits the LAN in two and heals it, with no other kind of cut.
	halves bool
	// loseFrames loses all frames to one node for a while.
	loseFrames bool
	// failingPaths makes one path at a time fail between some nodes, and is the only fault.
	failingPaths bool
	// noFrames leaves the directors without frames, as in mode routed.
	noFrames bool
	// splitLAN stops the frames between two groups of nodes, which then compare their evidence.
	splitLAN bool
	// rogueMaster adds a master that often sends random assignments.
	rogueMaster bool
	majority    bool
	witnesses   int
	// changingVoters gives restarted nodes one voter more or less.
	changingVoters bool
	// voterRestarts restarts a voter just when a holder is cut off.
	voterRestarts bool
	// mixedVersions makes the second node, and most restarted ones, send the next version of
	// the wire format.
	mixedVersions bool
	// release, if not nil, is the version of every second node. The seed chooses the first.
	release *release
	// clone gives the last director the name of the first.
	clone bool
	// load makes machines too slow for their work, if it is not nil.
	load *load
	// buckets is the number of buckets. 0 means simBuckets.
	buckets int
	// nodes is the number of directors. 0 means 2 to 5, depending on the seed.
	nodes int
	// replays sends old heartbeats again to restarted nodes.
	replays bool
	// plannedOnly means that nothing fails, so no established flow may notice a move.
	plannedOnly bool
	// soundMirror makes syncd answer every Barrier.
	soundMirror bool
	// gray makes directors fail their clients while heartbeats pass. The directors probe each
	// other.
	gray bool
	// lasting causes one fault after another, and none heals by itself.
	lasting bool
	// onlyCutsAndExits limits the lasting faults to directors that are cut from each other,
	// die or leave.
	onlyCutsAndExits bool
	// pings gives the directors ping nodes.
	pings bool
	// queues delays all packets of one director or another for a while, and loses none.
	queues bool
	// router puts a host on the LAN that answers the directors' checks of their links.
	router bool
	// voters is how many nodes vote, witnesses first. 0 means all.
	voters int
	// mixedLeases gives the nodes leases of different lengths.
	mixedLeases bool
	// addressConflicts lets an outside host seem to serve the share at times, and lets the
	// ping nodes fail for all directors.
	addressConflicts bool

	// changingServices changes the virtual services, and with them the division.
	changingServices bool
	// changingAddresses changes the directors' lists of virtual addresses, one at a time. The
	// simulated flows are those of the addresses that stay.
	changingAddresses bool
	// faultsInChanges causes faults right at the steps of a change of division.
	faultsInChanges bool

	// adaptive shortens the lease after a moment without delays.
	adaptive bool
	// trustPing lets two directors shorten their lease too (B5).
	trustPing bool
	// single selects mode single.
	single bool
	// preference is the Preference of all directors. If it is nil, each start draws a random
	// one.
	preference *Preference
	// failbackDelay is the Config.FailbackDelay of all directors.
	failbackDelay time.Duration
}

// A world is a simulated cluster with its network and its clock.
type world struct {
	*rand.Rand
	lease      time.Duration
	interval   time.Duration
	arm        time.Duration
	buckets    int
	allBuckets partition.Set
	now        time.Duration
	queue      eventQueue
	seq        int
	nodes      []*simNode
	faults     faults
	// voterList, if not nil, replaces the voters of the nodes that start from now on.
	voterList []NodeID
	// cut[path][from][to] is set if that path loses everything. Path 0 carries datagrams, and
	// path 1 frames.
	cut   [2][maxSimNodes][maxSimNodes]bool
	paths pathMeasures
	// blocksUnicast makes datagrams arrive only through the multicast group.
	blocksUnicast bool
	// routerReply, if not nil, decides whether the router answers a request, and how late.
	routerReply func() (delay time.Duration, isAnswered bool)
	// lose, if not nil, chooses further messages to lose.
	lose func(from, to *simNode, b []byte) bool
	// arrived[from][to] has the time of the last heartbeat, since when heartbeats have arrived
	// without a timeout, and when one was last missing.
	arrived  [maxSimNodes][maxSimNodes]struct{ last, since, missed time.Duration }
	failures []string
	// excusedOverlaps counts how often two directors began to admit a bucket under a stated
	// exception.
	excusedOverlaps int
	// heardOverlapSince is since when two directors have admitted the same bucket although
	// they hear each other.
	heardOverlapSince [maxSimNodes][maxSimNodes]time.Duration
	// overlapSince is since when two directors have admitted the same bucket, for any reason.
	overlapSince [maxSimNodes][maxSimNodes]time.Duration
	// lastTakenForDeaf[taker][holder] is the last case in which isTakenForDeaf excused an overlap.
	lastTakenForDeaf [maxSimNodes][maxSimNodes]delayedAnswer
	// hasClosedByChance is set if a lossy director has made a healthy one close for a moment.
	hasClosedByChance bool
	// longestOverlap is the longest time for which two directors that heard each other
	// admitted the same bucket.
	longestOverlap time.Duration
	availability
	divisionChanges
	// addresses stands for the list of virtual addresses in each director's file.
	addresses [maxSimNodes]uint64
	// encodeBuf is the buffer in which messages are encoded.
	encodeBuf []byte
	trace     []string
	measures  slowMeasures
	hash      *behaviourHash

	recentMessages messageCache
}

func (w *world) at(t time.Duration, do func()) {
	w.seq++
	w.queue.push(simEvent{max(t, w.now), w.seq, do})
}

func (w *world) after(d time.Duration, do func()) { w.at(w.now+d, do) }

func (w *world) chance(p float64) bool { return p > 0 && w.Float64() < p }

func (w *world) randomDuration(a, b time.Duration) time.Duration {
	return a + time.Duration(w.Float64()*float64(b-a))
}

func (w *world) fail(format string, args ...any) {
	if len(w.failures) < 8 {
		w.failures = append(w.failures, fmt.Sprintf("%9.1fms ", float64(w.now)/1e6)+fmt.Sprintf(format, args...))
	}
}

func (w *world) logf(n *simNode, format string, args ...any) {
	if len(w.failures) > 0 {
		// The trace ends with the failure.
		return
	}
	w.trace = append(w.trace, fmt.Sprintf("%9.1fms %s %s", float64(w.now)/1e6, n.name, fmt.Sprintf(format, args...)))
	if len(w.trace) > 400 {
		w.trace = append(w.trace[:0], w.trace[200:]...)
	}
}

func newWorld(seed uint64, nodes int, f faults) *world {
	w := &world{Rand: rand.New(rand.NewPCG(seed, 1)), faults: f, hash: newBehaviourHash()}
	w.lease, w.interval, w.arm = simLease, simInterval, simArm
	if f.shortLease {
		w.lease, w.interval, w.arm = simLease/5, simInterval/5, simArm/5
	}
	if f.mixedLeases {
		w.lease, w.interval, w.arm = 4*simLease, 4*simInterval, 4*simArm
	}
	w.buckets = cmp.Or(f.buckets, simBuckets)
	w.allBuckets = partition.FullSet(w.buckets)
	for i := range nodes + f.witnesses {
		n := &simNode{w: w, index: i, name: fmt.Sprintf("d%d", i), clockRate: w.randomClockRate(), witness: i >= nodes}
		n.pingNodes = 2
		if i%2 == int(seed/16%2) {
			n.release = f.release
		}
		n.kernel.armedUntil, n.kernel.clockRate = map[uint64]time.Duration{}, w.randomClockRate()
		for b := range n.kernel.lastAdmittedAt {
			n.kernel.lastAdmittedAt[b] = -time.Hour
		}
		w.nodes = append(w.nodes, n)
		w.at(w.randomDuration(0, time.Second), n.start)
	}
	if f.voters > 0 {
		for _, n := range w.nodes[len(w.nodes)-f.voters:] {
			w.voterList = append(w.voterList, n.id())
		}
	}
	if f.clone {
		w.nodes[nodes-1].name = "d0"
	}
	return w
}

// randomClockRate returns the rate of a clock that is off by at most 1 %.
func (w *world) randomClockRate() float64 { return 1 + (w.Float64()*2-1)/100 }

func (w *world) configuredVoters() (ids []NodeID) {
	if !w.faults.majority || w.voterList != nil {
		return w.voterList
	}
	for _, n := range w.nodes {
		ids = append(ids, ID(n.name))
	}
	if w.faults.changingVoters && w.chance(0.5) {
		ids = ids[:len(ids)-1]
	}
	return ids
}

func (w *world) run(until time.Duration) {
	for len(w.queue) > 0 && w.queue[0].at <= until && len(w.failures) == 0 {
		e := w.queue.pop()
		w.now = e.at
		e.do()
	}
	w.now = until
}

type simEvent struct {
	at  time.Duration
	seq int
	do  func()
}

// eventQueue is a heap, earliest first.
type eventQueue []simEvent

func (e eventQueue) less(i, j int) bool {
	return e[i].at < e[j].at || e[i].at == e[j].at && e[i].seq < e[j].seq
}

func (e *eventQueue) push(x simEvent) {
	*e = append(*e, x)
	q := *e
	for i := len(q) - 1; i > 0; {
		up := (i - 1) / 2
		if !q.less(i, up) {
			break
		}
		q[i], q[up] = q[up], q[i]
		i = up
	}
}

func (e *eventQueue) pop() simEvent {
	q := *e
	x, n := q[0], len(q)-1
	q[0], q[n] = q[n], simEvent{}
	q = q[:n]
	for i := 0; ; {
		least := i
		for _, k := range []int{2*i + 1, 2*i + 2} {
			if k < n && q.less(k, least) {
				least = k
			}
		}
		if least == i {
			break
		}
		q[i], q[least] = q[least], q[i]
		i = least
	}
	*e = q
	return x
}
