package membership

import (
	"slices"
	"time"

	"saru/partition"
)

type simNode struct {
	w        *world
	i        int
	name     string
	idName   string // of which idOf is the id
	idOf     NodeID
	witness  bool
	newer    bool // speaks the next version
	upgrade  bool // it does so from its next start on
	ungated  bool // its syncd is never synced
	core     *Core
	other    engine   // runs instead of core: another version
	older    *release // the node runs this release, from its next start on
	decoder  Decoder
	life     int // counts restarts; events of earlier runs are void
	up       bool
	rate     float64
	offset   time.Duration // by which its clock stood still
	stalled  time.Duration // until
	inbox    []func()
	todo     []simAction
	todoBuf  []simAction   // the buffer of todo
	wakeAt   time.Duration // for when a Wake was asked last, by its clock
	nextDue  time.Duration
	kernel   simKernel
	leaving  bool
	caught   [maxSim]time.Duration // when it last caught up with others
	born     time.Duration
	spoke    bool // it has sent a heartbeat since
	record   *[]Event
	sent     [][]byte      // its heartbeats, in worlds with recordings
	reported partition.Set // its open buckets, by its events

	calmAt               time.Duration // when it last sent few heartbeats in a second
	lease, interval, arm time.Duration

	unlinked bool          // it has no carrier
	deaf     bool          // nothing comes to it, from clients neither
	mute     bool          // nothing that it sends arrives
	barred   time.Duration // until then it may take a stranger for a reason not to join
	answers  int           // ping nodes that answer it
	pingless time.Duration // when none did last
	second   time.Duration // when beats was 0
	beats    int           // heartbeats sent since
	made     uint64        // assignments that it had made then
}

// A simAction is an Action with its message as it goes over the wire.
type simAction struct {
	lease time.Duration
	kind  Kind
	n     uint64
	to    NodeID
	wire  []byte
	more  *Action // of an Apply, a Barrier or an Enter; the sets make it big
}

// id returns the node's id. A node may change its name.
func (n *simNode) id() NodeID {
	if n.idName != n.name {
		n.idName, n.idOf = n.name, ID(n.name)
	}
	return n.idOf
}

func (n *simNode) local() time.Duration {
	return time.Duration(float64(n.w.now)*n.rate) - n.offset
}

// span is the true time that a span of a clock takes.
func span(d time.Duration, rate float64) time.Duration { return time.Duration(float64(d) / rate) }

func (n *simNode) start() {
	n.w.hash.addStats(n)
	n.life++
	n.born, n.spoke, n.barred, n.made = n.w.now, false, 0, 0
	n.setLease()
	n.newer = n.upgrade || n.w.f.mixed && (n.i == 1 || n.life > 1 && n.w.chance(0.7))
	n.up, n.stalled, n.inbox, n.todo, n.leaving, n.reported = true, 0, nil, nil, false, partition.Set{}
	n.wakeAt = never
	k := &n.kernel
	k.account(n.w.now)
	k.open, k.rest, k.lease, k.frozen = partition.Set{}, partition.Set{}, 0, false // H1
	clear(k.armed)
	cfg := Config{
		Node: n.name, Incarnation: n.w.Uint64() | 1, Host: uint64(n.i) + 1, Cluster: "c", Share: 1, Shape: 7, Buckets: n.w.buckets,
		Lease: n.lease, Interval: n.interval, Arm: n.arm, Settle: 10 * time.Millisecond, Weight: 100, Frames: true,
		BarrierWait: 2 * time.Second, LeaveWithin: 10 * time.Second, // so that both expire within a simulation
		Voters: n.w.voters(), bugs: inject(n.w.mut),
	}
	if n.w.f.moves {
		cfg.Hysteresis = 400 * time.Millisecond
	}
	if n.w.f.adaptive {
		cfg.Adaptive, cfg.CalmAfter, cfg.TrustAfter = true, 200*time.Millisecond, 500*time.Millisecond
		cfg.TrustPing = n.w.f.trustPing
	}
	if n.w.f.single && !n.witness {
		cfg.Single, cfg.Preference = true, n.w.preference()
	}
	if n.w.f.gray {
		cfg.Hysteresis = n.interval // as in the daemon: the probes have their own
	}
	if n.witness {
		cfg.Witness, cfg.Shape, cfg.Buckets, cfg.Frames = true, 0, 0, false
	}
	if n.w.f.services && !n.witness {
		n.startDivided(&cfg)
	}
	n.core, n.other = New(cfg, n.local()), nil
	if n.older != nil {
		n.other = n.older.newCore(cfg, n.local())
	}
	n.runs().SetGate(n.local(), n.w.chance(0.9) && !n.ungated, true)
	n.runs().SetReach(n.local(), 1)
	n.w.logf(n, "starts, incarnation %x", n.core.cfg.Incarnation)
	n.nextDue = n.w.now
	life := n.life
	n.w.after(n.w.between(0, n.w.interval), func() { n.tick(life) })
	if n.unlinked {
		n.core.SetLink(n.local(), false)
	}
	if n.w.f.pings && !n.witness {
		n.w.after(n.w.between(0, n.w.lease/3), func() { n.ping(life) })
	}
	n.w.after(300*time.Millisecond, func() {
		n.input(life, func() { n.runs().SetGate(n.local(), !n.ungated, true) })
	})
}

// setLease takes the world's lease, or a half or a quarter of it if they differ. It
// is changed only while all can hear of it, as the manual says.
func (n *simNode) setLease() {
	if n.lease != 0 && (!n.w.f.leases || n.w.f.amnesia || n.w.cut != [2][maxSim][maxSim]bool{}) {
		return
	}
	part := time.Duration(1)
	if n.w.f.leases {
		part = 1 << n.w.IntN(3)
	}
	n.lease, n.interval, n.arm = n.w.lease/part, n.w.interval/part, n.w.arm/part
}

func (n *simNode) kill() {
	n.w.logf(n, "killed")
	n.w.disturb()
	n.up, n.leaving = false, false
	n.life++
}

// tick is the timer: due every interval, run when the daemon runs.
func (n *simNode) tick(life int) {
	if life != n.life {
		return
	}
	if n.busy() {
		n.w.at(max(n.stalled, n.w.now+100*time.Microsecond), func() { n.tick(life) })
		return
	}
	if n.w.mut&bugCountsOwnStall == 0 {
		n.drain()
	}
	if n.busy() {
		n.w.after(100*time.Microsecond, func() { n.tick(life) })
		return
	}
	n.maybeStall(0.003)
	if n.busy() {
		n.w.at(n.stalled, func() { n.tick(life) })
		return
	}
	n.runs().Tick(n.local())
	n.act()
	n.nextDue = max(n.nextDue+span(n.tickEvery(), n.rate), n.w.now)
	if n.w.f.together || *simTogether {
		every := n.tickEvery()
		n.nextDue = n.w.now + max(every/2, every-n.w.now%every) + n.w.between(0, 200*time.Microsecond)
	}
	n.w.at(n.nextDue, func() { n.tick(life) })
}

func (n *simNode) busy() bool { return n.w.now < n.stalled || len(n.todo) > 0 }

// input is a message or a result that reaches the daemon.
func (n *simNode) input(life int, do func()) {
	if life != n.life {
		return
	}
	if !n.busy() {
		n.drain()
	}
	if n.busy() {
		n.inbox = append(n.inbox, do)
		if len(n.inbox) == 1 {
			n.w.at(max(n.stalled, n.w.now+50*time.Microsecond), func() { n.wake(life) })
		}
		return
	}
	do()
	n.act()
}

func (n *simNode) wake(life int) {
	if life != n.life || len(n.inbox) == 0 {
		return
	}
	if !n.busy() {
		n.drain()
	}
	if len(n.inbox) > 0 {
		n.w.at(max(n.stalled, n.w.now+50*time.Microsecond), func() { n.wake(life) })
	}
}

func (n *simNode) drain() {
	for len(n.inbox) > 0 && !n.busy() {
		do := n.inbox[0]
		n.inbox = n.inbox[1:]
		do()
		n.act()
	}
}

func (n *simNode) maybeStall(p float64) {
	if n.w.f.often {
		p *= 4
	}
	if n.w.f.stalls && n.w.chance(p) {
		d := n.w.between(0, 100*time.Millisecond)
		if n.w.chance(0.3) {
			d = n.w.between(0, 3*time.Second)
		}
		n.stalled = n.w.now + d
		n.w.logf(n, "stalls for %v", d)
	}
}

// note follows the events, which must report every bucket that opens or closes.
func (n *simNode) note() {
	if n.other != nil {
		return
	}
	for _, e := range n.core.Events() {
		switch e.Kind {
		case Opened:
			n.reported = n.reported.Union(e.Buckets)
		case Closed:
			n.reported = n.reported.Minus(e.Buckets)
		case Overlapped:
			if n.w.exempt == 0 && !n.w.f.recorded && n.w.f.slow == 0 { // else heartbeats may be old
				n.w.fail("%s raises a false alarm: %v", n.name, e)
			}
		}
		n.w.logf(n, "says: %v", e)
		n.w.hash.addEvent(n, &e)
		if n.record != nil {
			*n.record = append(*n.record, e)
		}
	}
	if n.reported != n.core.kernel.readBackOpen {
		n.w.fail("%s has %s open, and its events report %s", n.name, n.core.kernel.readBackOpen, n.reported)
	}
	if n.core.stats.EventsLost > 0 {
		n.w.fail("%s lost events", n.name)
	}
}

func (n *simNode) act() {
	n.note()
	n.tempt()
	fresh := len(n.todo) == 0
	if fresh {
		n.todo = n.todoBuf
	}
	actions := n.runs().Actions()
	n.w.hash.addActions(n, actions)
	for i := range actions {
		a := &actions[i]
		s := simAction{kind: a.Kind, n: a.N, to: a.To, lease: a.Lease}
		switch a.Kind {
		case Apply, Barrier, Enter:
			more := *a
			s.more = &more
		case Send:
			n.w.message = a.Message.Append(n.w.message[:0])
			s.wire = slices.Clone(n.w.message)
			if n.newer {
				s.wire[1]++
				s.wire = append(s.wire, "what the next version adds"...)
			}
			if len(s.wire) > MaxMessage {
				n.w.fail("message of %d bytes", len(s.wire))
			}
		}
		n.todo = append(n.todo, s)
	}
	if fresh {
		n.todoBuf = n.todo[:0]
	}
	n.work(n.life)
}

func (n *simNode) work(life int) {
	if life != n.life {
		return
	}
	for len(n.todo) > 0 {
		if n.w.now < n.stalled {
			n.w.at(n.stalled, func() { n.work(life) })
			return
		}
		n.maybeStall(0.0007)
		if n.w.now < n.stalled {
			continue
		}
		a := n.todo[0]
		n.todo = n.todo[1:]
		n.perform(life, a)
	}
	n.todo = nil
	if n.w.mut&bugCountsOwnStall != 0 && n.runs().NextWake() <= n.local() {
		n.runs().Wake(n.local()) // the timer before the socket
		n.act()
		return
	}
	if at := n.runs().NextWake(); at != never && at != n.wakeAt {
		n.wakeAt = at
		n.w.at(time.Duration(float64(at+n.offset)/n.rate)+time.Microsecond, func() {
			n.wakeAt = never
			if life == n.life && n.runs().NextWake() <= n.local() {
				n.input(life, func() { n.runs().Wake(n.local()) })
			}
		})
	}
	if n.leaving && n.runs().HasLeft() {
		n.w.logf(n, "left")
		n.kill()
		n.w.after(n.w.between(10*time.Millisecond, time.Second), n.start)
	}
}

// barrier lets the daemon's syncd catch up, or says that another's has.
func (n *simNode) barrier(life int, a *Action) {
	w := n.w
	d := w.between(0, 200*time.Millisecond)
	if !w.f.steady && w.chance(0.1) {
		return // never answered
	}
	w.after(d, func() {
		if life != n.life {
			return
		}
		for _, o := range w.nodes {
			if o.id() == a.To && !a.Back {
				n.caught[o.i] = w.now
			}
		}
		n.input(life, func() { n.runs().BarrierDone(n.local(), a.N) })
	})
}

// hear brings a message to a node's daemon.
func (n *simNode) hear(path int, b []byte) {
	n.input(n.life, func() {
		if n.other != nil {
			n.other.hear(n.local(), path == 1, b)
			return
		}
		m, err := n.decoder.Decode(b)
		if err != nil {
			n.w.fail("undecodable message: %v", err)
			return
		}
		if path == 1 {
			n.core.NoteFrame(n.local(), m)
		}
		n.core.Receive(n.local(), m)
		n.pay()
	})
}
