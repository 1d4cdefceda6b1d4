package membership

import (
	"slices"
	"time"

	"saru/partition"
)

// Defaults for the times in a Config.
const (
	DefaultLinger    = 3 * time.Second
	DefaultLingerMax = 60 * time.Second
	// DefaultBarrierWait is long: a planned move is not urgent, and a timeout may lose
	// connections.
	DefaultBarrierWait = 8 * time.Second
	// DefaultLeaveWithin has room for a barrier, lingering and a barrier back.
	DefaultLeaveWithin = 20 * time.Second
	DefaultHysteresis  = 10 * time.Second
)

// LeaseWait returns L_w: how long others must wait until a claimed lease has surely ended.
// Each clock may be off by 1 %.
func LeaseWait(lease time.Duration) time.Duration { return (lease + maxTimerLateness) * 103 / 100 }

// A Config describes a Core's node and share.
type Config struct {
	// Node is this node's name, of at most MaxName bytes.
	Node string
	// Incarnation identifies this run. It is random, and new at every start.
	Incarnation uint64
	// Host identifies the kernel table that a start closes, by the machine's boot and the
	// network namespace.
	Host    uint64
	Cluster string
	Share   uint16
	// Shape is the hash of the settings that decide a packet's bucket, without the voters. It
	// may be 0 for a witness.
	Shape uint64
	// Buckets is the number of buckets, a power of two from 2 to MaxBuckets.
	Buckets int
	// Lease is L: for how long this node may admit packets after it sent a heartbeat that was
	// granted.
	Lease time.Duration
	// Interval is the time between two ticks.
	Interval time.Duration
	// Arm is for how long a heartbeat can be confirmed after it was armed.
	Arm time.Duration
	// Settle is the time between another director's release of a bucket and its opening here.
	Settle time.Duration
	Weight uint16
	// Witness is set for a node that votes and never gets buckets.
	Witness bool
	// Voters lists at most MaxNodes nodes, of which a majority must grant. An empty list
	// selects quorum lan.
	Voters []NodeID
	// Frames is set if heartbeats also arrive as frames to the shared MAC.
	Frames bool

	// Base is Shape without the part that follows from the services. Directors with the same
	// Base can change their Shape while they serve. If Base is 0, this director cannot.
	Base uint64

	// Single gives all buckets to one director. Shape must depend on this setting.
	Single bool
	// Preference chooses the owner if Single is set.
	Preference Preference

	// Linger is the shortest time that a released bucket stays in the established set.
	Linger time.Duration
	// LingerMax is the longest time that a released bucket stays in the established set.
	LingerMax time.Duration
	// BarrierWait is the timeout of a Barrier.
	BarrierWait time.Duration
	// Hysteresis is how long a degradation must have lasted, or been over, before it is
	// announced.
	Hysteresis time.Duration
	// LeaveWithin is the timeout for the hand-over of all buckets after Leave.
	LeaveWithin time.Duration

	// Adaptive allows the ShortLeases of Lease while this node is punctual.
	Adaptive bool
	// TrustPing lets ping nodes stand in for a third director under quorum lan (B5).
	TrustPing bool
	// CalmAfter is for how long a small delay rules out a short lease: see DefaultCalmAfter.
	CalmAfter time.Duration
	// TrustAfter is for how long a delay longer than a short lease rules that lease out.
	TrustAfter time.Duration

	// bugs are the mutants that a test has switched on. There are none without the build tag
	// "mutants".
	bugs injectedBugs
}

func (c *Config) applyDefaults() {
	set := func(d *time.Duration, v time.Duration) {
		if *d == 0 {
			*d = v
		}
	}
	set(&c.Linger, DefaultLinger)
	set(&c.LingerMax, DefaultLingerMax)
	set(&c.BarrierWait, DefaultBarrierWait)
	set(&c.LeaveWithin, DefaultLeaveWithin)
	set(&c.Hysteresis, DefaultHysteresis)
	set(&c.CalmAfter, DefaultCalmAfter)
	set(&c.TrustAfter, DefaultTrustAfter)
	if c.Witness && c.Buckets == 0 {
		c.Buckets = 64
	}
	c.Voters = slices.Clone(c.Voters)
	slices.Sort(c.Voters)
	c.Voters = slices.Compact(c.Voters)
}

// A Kind is the type of an Action.
type Kind uint8

// The actions.
const (
	// Arm asks the caller to arm the lease for heartbeat N, before that heartbeat is sent.
	Arm Kind = iota
	// Send asks the caller to send Message to the node To, or to all nodes if To is 0.
	Send
	// Confirm asks the caller to renew the lease if heartbeat N is still armed.
	Confirm
	// Apply asks the caller to make Open and Rest the kernel's sets, and to answer with
	// Applied.
	Apply
	// Barrier asks the caller to wait until connections are mirrored, and to answer with
	// BarrierDone(N).
	Barrier
	// AnnounceHalfOpen asks the caller to announce the half-open connections, because buckets
	// are about to move or have just moved.
	AnnounceHalfOpen
	// Enter asks the caller to make Stage the kernel's stage, and to answer with Entered(N) if
	// that succeeds.
	Enter
	// Ping asks the caller to ping the ping nodes now, and to report each reply with
	// Pinged(N).
	Ping
)

// An Action is a step for the caller to perform. Its Message is valid until the next input.
type Action struct {
	Kind Kind
	// N is the number of a heartbeat, or the token that the caller's answer must repeat.
	N       uint64
	To      NodeID
	Message Message
	Open    partition.Set
	// Rest is the established set of an Apply. It includes Open.
	Rest partition.Set
	// Gained are the buckets of Open that were not open before.
	Gained partition.Set
	// Back reverses a Barrier: it waits until To has this node's connections. Otherwise it
	// waits until this node has those of To.
	Back bool
	// Lease is the length for an Arm or a Confirm: Config.Lease, or one of its ShortLeases.
	Lease time.Duration
	// Stage is the stage for an Enter.
	Stage partition.Stage
}

// Stats holds a Core's counters, among them one for each reason to refuse a message. The names
// of the fields become labels of metrics.
type Stats struct {
	// Heartbeats counts the peers' heartbeats that were acted on.
	Heartbeats uint64
	Acks       uint64
	// OldHeartbeats counts heartbeats that were no newer than one already seen (V2).
	OldHeartbeats uint64
	// UnknownInc counts heartbeats of a peer's other incarnation that lacked a fresh echo of
	// this node.
	UnknownInc     uint64
	ForeignCluster uint64
	// ForeignShape counts heartbeats with another share configuration, or with voters that
	// differ in more than one node.
	ForeignShape   uint64
	ForeignVersion uint64
	// OwnName counts heartbeats of another machine that uses this node's name.
	OwnName uint64
	// Clones counts heartbeats of a second machine that uses a peer's name.
	Clones         uint64
	TooManyNodes   uint64
	StaleAcks      uint64
	BadAssignments uint64
	// EpochConflicts counts assignments that had the current epoch but another content.
	EpochConflicts uint64
	// Refused counts the buckets that this node refused to others.
	Refused uint64
	// LostGrants counts the buckets that were open here when a voter refused them.
	LostGrants uint64
	// Conflicts counts the buckets that two directors had open after a split healed.
	Conflicts uint64
	// ConflictMicros is the total duration of the conflicts, in microseconds.
	ConflictMicros uint64
	// Fences counts how often this node closed everything and joined again (H7).
	Fences uint64
	// Mutes counts how often this node closed its buckets because a peer did not hear it (H6).
	Mutes uint64
	// FramesLost counts how often this node closed its buckets because only other directors
	// received frames.
	FramesLost      uint64
	LateTicks       uint64
	Confirms        uint64
	ApplyFailures   uint64
	AssignmentsMade uint64
	// Handovers counts the buckets that were released to a taker that was ready.
	Handovers       uint64
	BarrierTimeouts uint64
	// EventsLost counts the events that were dropped from a full queue.
	EventsLost uint64
}
