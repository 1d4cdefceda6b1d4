package membership

import (
	"fmt"
	"slices"
	"time"

	"saru/partition"
)

// maxQueuedEvents bounds the events that wait for the caller.
const maxQueuedEvents = 256

// An EventKind classifies an Event.
type EventKind uint8

// The kinds of events, and which fields each has besides Kind and Epoch.
const (
	// StateChanged reports that Node went from the state Was to the state Is, for the reason
	// Why. Was is empty in the first event.
	StateChanged EventKind = iota
	// MasterChanged reports that Node has replaced From as the master.
	MasterChanged
	// Assigned reports that Node issued the current assignment.
	Assigned
	// Moved reports that the current assignment moves Buckets from From to To, for the reason
	// Why. From is empty if they had no owner.
	Moved
	// Opened reports that this node opened Buckets.
	Opened
	// Closed reports that this node closed Buckets, for the reason Why.
	Closed
	// Conflicted reports that both Node and this node have Buckets open.
	Conflicted
	// Frozen reports that planned moves are stopped.
	Frozen
	// Thawed reports that planned moves resume.
	Thawed
	// BarrierLate reports that the synchronisation of connections with Node, in either
	// direction, has timed out.
	BarrierLate
	// Overlapped reports that several directors have had Buckets open for longer than two
	// leases. Why names the directors.
	Overlapped
	// LeaseChanged reports that this node's lease went from the length Was to the length Is.
	LeaseChanged
	// Divided reports a step in a change of how packets are divided into buckets. The field Is
	// names the new partition.Stage. Why is set if this node gives the change up.
	Divided
)

func (k EventKind) String() string {
	switch k {
	case StateChanged:
		return "state"
	case MasterChanged:
		return "master"
	case Assigned:
		return "assigned"
	case Moved:
		return "moved"
	case Opened:
		return "opened"
	case Closed:
		return "closed"
	case Conflicted:
		return "conflict"
	case Frozen:
		return "frozen"
	case Thawed:
		return "thawed"
	case BarrierLate:
		return "barrier late"
	case Overlapped:
		return "overlap"
	case LeaseChanged:
		return "lease"
	case Divided:
		return "division"
	}
	return fmt.Sprintf("EventKind(%d)", uint8(k))
}

// An Event is a change worth logging. It names a node by its id in hexadecimal until
// the name is known.
type Event struct {
	Kind EventKind
	// Epoch is the epoch of this node's assignment at the time of the event.
	Epoch Epoch
	Node  string
	From  string
	To    string
	// Was and Is are the old and the new value of what changed. States have the same names as
	// in a Snapshot.
	Was, Is string
	Why     string
	Buckets partition.Set
	// Motive tells a program what Why tells a person. Cause, Weight and Detail each belong to one of its values.
	Motive Motive
	Cause  Cause
	Weight uint16
	Detail string
}

// A Motive classifies the reason of a move or of a change of state.
type Motive uint8

// The motives.
const (
	OtherMotive      Motive = iota
	LeftOut                 // From has lost all its buckets, for the reason Cause.
	TakesPart               // To was not in the last assignment.
	Reweighted              // Node has the new weight Weight.
	Pinned                  // The operator has chosen To.
	Leaves                  // Node, which is this node, has been asked to leave.
	Restarted               // Node has restarted since its last event.
	DeclaredDegraded        // The caller has declared this node degraded, and knows the reason.
	ClosesBuckets           // This node closes its buckets, for the reason Detail.
)

// String describes the event in one line.
func (e Event) String() string {
	why := ""
	if e.Why != "" {
		why = ": " + e.Why
	}
	switch e.Kind {
	case StateChanged:
		if e.Was == "" {
			return e.Node + " is " + e.Is + why
		}
		return e.Node + " is " + e.Is + ", was " + e.Was + why
	case MasterChanged:
		if e.Node == "" {
			return "nobody is the master, " + e.From + " was"
		}
		if e.From == "" {
			return e.Node + " is the master"
		}
		return e.Node + " is the master, " + e.From + " was"
	case Assigned:
		return fmt.Sprintf("epoch %v by %s", e.Epoch, e.Node)
	case Moved:
		from := ""
		if e.From != "" {
			from = " from " + e.From
		}
		return fmt.Sprintf("epoch %v: %v%s to %s%s", e.Epoch, e.Buckets, from, e.To, why)
	case Opened:
		return fmt.Sprintf("took %v", e.Buckets)
	case Closed:
		return fmt.Sprintf("released %v%s", e.Buckets, why)
	case Conflicted:
		return fmt.Sprintf("%s has %v open, and so has this node", e.Node, e.Buckets)
	case Frozen:
		return "planned moves are stopped"
	case Thawed:
		return "planned moves resume"
	case BarrierLate:
		return "timed out synchronising connections with " + e.Node
	case Overlapped:
		return e.Why
	case LeaseChanged:
		return "the lease is " + e.Is + ", was " + e.Was
	case Divided:
		return textByDivisionStage[e.Is] + why
	}
	return e.Kind.String()
}

var textByDivisionStage = map[string]string{
	partition.Both.String():     "dividing by the old and the new virtual services",
	partition.Switched.String(): "dividing by the new virtual services",
	partition.Reverted.String(): "dividing by the old virtual services again",
}

// Trouble reports whether the event is a failure or its consequence, as opposed to a planned
// change. Examples are a director that is dead, fenced or degraded, and buckets that this node
// lost.
func (e Event) Trouble() bool {
	switch e.Kind {
	case StateChanged:
		return slices.Contains([]string{"unreachable", "foreign", Fenced.String(), Degraded.String()}, e.Is)
	case Closed:
		return !slices.Contains([]string{reasonHandedOver, reasonLeaving, reasonFenceRequested}, e.Why)
	case Divided:
		return e.Why != ""
	case Conflicted, BarrierLate, Overlapped:
		return true
	}
	return false
}

// reportState holds what only events and the status need. The protocol does not depend on it.
type reportState struct {
	events []Event
	// spareEvents is the buffer that Events returned last. The two buffers take turns, to avoid
	// allocations.
	spareEvents  []Event
	lastReported lastReportedState
	overlap      overlapTracker
	// closeReason is why buckets are being closed.
	closeReason string
	// fenceReason is why this node was last fenced.
	fenceReason string
	// provisionalUntil is until when a stalled director may get its former buckets back.
	provisionalUntil time.Duration
	// resumeExpectedUntil is until when this node may go on with the assignment that it had before
	// its own stall.
	resumeExpectedUntil time.Duration
}

// lastReportedState is this node's state as the latest events described it. A new event is
// made only when the state differs from it.
type lastReportedState struct {
	state             State
	hasState          bool
	masterName        string
	freezeToggleCount uint32
}

// Events returns the events since the last call, oldest first. The queue holds 256;
// further events are dropped and counted. The slice is valid until the next input.
func (c *Core) Events() []Event {
	out := c.reporting.events
	c.reporting.events = c.reporting.spareEvents[:0]
	c.reporting.spareEvents = out
	return out
}

func (c *Core) addEvent(e Event) {
	if len(c.reporting.events) >= maxQueuedEvents {
		c.stats.EventsLost++
		return
	}
	e.Epoch, _ = c.currentEpoch()
	c.reporting.events = append(c.reporting.events, e)
}

// reportStateChanges makes events for the changed states of this node and its peers.
func (c *Core) reportStateChanges() {
	if s := c.State(); s != c.reporting.lastReported.state || !c.reporting.lastReported.hasState {
		was := ""
		if c.reporting.lastReported.hasState {
			was = c.reporting.lastReported.state.String()
		}
		c.reporting.lastReported.state = s
		c.reporting.lastReported.hasState = true
		e := Event{Kind: StateChanged, Node: c.cfg.Node, Was: was, Is: s.String()}
		e.Why, e.Motive = c.explainState()
		if e.Motive == ClosesBuckets {
			e.Detail = c.reporting.fenceReason
		}
		c.addEvent(e)
	}
	for _, p := range c.peers {
		is, why := c.describePeer(p)
		if is == p.reportedState {
			continue
		}
		e := Event{Kind: StateChanged, Node: c.nameOf(p.id), Was: p.reportedState, Is: is, Why: why}
		if p.incarnation != p.reportedIncarnation && p.reportedIncarnation != 0 {
			e.Motive = Restarted
			e.Why = "restarted"
		}
		c.addEvent(e)
		p.reportedState = is
		p.reportedIncarnation = p.incarnation
	}
	if c.operator.freezeToggleCount != c.reporting.lastReported.freezeToggleCount {
		was := c.reporting.lastReported.freezeToggleCount%2 == 1
		c.reporting.lastReported.freezeToggleCount = c.operator.freezeToggleCount
		switch {
		case c.Frozen() && !was:
			c.addEvent(Event{Kind: Frozen})
		case !c.Frozen() && was:
			c.addEvent(Event{Kind: Thawed})
		}
	}
}

// reportMasterChange notes a change of the master.
func (c *Core) reportMasterChange() {
	if m := c.Master(); m != c.reporting.lastReported.masterName {
		c.addEvent(Event{Kind: MasterChanged, Node: m, From: c.reporting.lastReported.masterName})
		c.reporting.lastReported.masterName = m
	}
}

// reportOpenedAndClosed makes events for the buckets that the kernel has opened or closed.
func (c *Core) reportOpenedAndClosed(was, is partition.Set) {
	if gone := was.Minus(is); !gone.Empty() {
		c.addEvent(Event{Kind: Closed, Buckets: gone, Why: c.reporting.closeReason})
	}
	if taken := is.Minus(was); !taken.Empty() {
		c.addEvent(Event{Kind: Opened, Buckets: taken})
	}
	c.reporting.closeReason = ""
}

// reportMoves makes events for the buckets that have another owner than in before.
func (c *Core) reportMoves(before *Assignment) {
	current := c.assignment.current
	c.addEvent(Event{Kind: Assigned, Node: c.issuerName(current)})
	if before == nil && current.Epoch.Issuer != c.cfg.Incarnation {
		// A newcomer does not know the previous owners.
		return
	}
	moves := map[[2]int]*partition.Set{}
	var order [][2]int
	for b, to := range current.Owner {
		move := [2]int{-1, int(to)}
		if before != nil {
			move[0] = int(before.Owner[b])
			from := &before.Seats[move[0]]
			to := &current.Seats[move[1]]
			if from.Node == to.Node && from.Inc == to.Inc {
				continue
			}
		}
		if moves[move] == nil {
			moves[move] = new(partition.Set)
			order = append(order, move)
		}
		moves[move].Add(b)
	}
	for _, move := range order {
		e := Event{Kind: Moved, To: c.nameOf(current.Seats[move[1]].Node), Buckets: *moves[move], Why: "nobody had it"}
		if before != nil {
			from := &before.Seats[move[0]]
			e.From = c.nameOf(from.Node)
			c.explainMove(&e, before, from, &current.Seats[move[1]])
		}
		c.addEvent(e)
	}
}

func (c *Core) issuerName(a *Assignment) string {
	for i := range a.Seats {
		if s := &a.Seats[i]; s.Inc == a.Epoch.Issuer {
			return c.nameOf(s.Node)
		}
	}
	for _, p := range c.peers {
		if p.hasHeartbeat && p.incarnation == a.Epoch.Issuer {
			return p.heartbeat.Name
		}
	}
	return "an earlier master"
}

// explainMove sets the reason why the current assignment moves e's buckets between two seats.
func (c *Core) explainMove(e *Event, before *Assignment, from, to *Seat) {
	kept := c.assignment.current.findSeat(from.Node, from.Inc)
	had := before.findSeat(to.Node, to.Inc)
	open := c.holder.Open()
	if p := c.peer(from.Node); p != nil {
		open = p.heartbeat.Open
	}
	switch {
	case kept == nil:
		e.Cause = c.assignment.current.causeFor(from.Node)
		if e.Cause == Unknown {
			e.Cause = c.causeOfLostSeat(from)
		}
		e.Motive = LeftOut
		e.Why = e.From + " " + e.Cause.String()
	case c.cfg.Single && to.Node == c.operator.pin.Node:
		e.Motive = Pinned
		e.Why = "on request"
	case c.cfg.Single:
		e.Why = c.electionReason(from.Node, to.Node)
	case c.failedTrackersOf(from.Node) > c.failedTrackersOf(to.Node):
		e.Why = e.To + " is fitter"
	case had == nil:
		e.Motive = TakesPart
		e.Why = e.To + " takes part"
	case kept.Weight != from.Weight:
		e.explainByWeight(e.From, from.Weight, kept.Weight)
	case had.Weight != to.Weight:
		e.explainByWeight(e.To, had.Weight, to.Weight)
	case e.Buckets.Minus(open) == e.Buckets:
		e.Why = e.From + " had not opened it"
	default:
		e.Why = "to even the shares"
	}
}

func (e *Event) explainByWeight(node string, was, is uint16) {
	e.Node = node
	e.Weight = is
	e.Motive = Reweighted
	e.Why = fmt.Sprintf("the weight of %s is %d, was %d", node, is, was)
}

// nameOf returns the name of a node, or its id when none was heard.
func (c *Core) nameOf(id NodeID) string {
	if id == c.id {
		return c.cfg.Node
	}
	if name := c.Name(id); name != "" {
		return name
	}
	return id.String()
}
