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

// Watch returns L_w: how long others must wait until a claimed lease has surely ended.
// Each clock may be off by 1 %.
func Watch(lease time.Duration) time.Duration { return (lease + lateness) * 103 / 100 }

// A Config describes a Core's node and share.
type Config struct {
	Node        string // at most MaxName bytes
	Incarnation uint64 // random, new at every start
	Host        uint64 // identifies the kernel table that a start closes: machine boot and network namespace
	Cluster     string
	Share       uint16
	Shape       uint64        // hash of the settings that decide a packet, without the voters; may be 0 for a witness
	Buckets     int           // a power of two, 2 to MaxBuckets
	Lease       time.Duration // L
	Interval    time.Duration // I, between ticks
	Arm         time.Duration // a: how long after arming a heartbeat it can be confirmed
	Settle      time.Duration // between another's release of a bucket and its opening here
	Weight      uint16
	Witness     bool     // votes, never takes a share
	Voters      []NodeID // at most MaxNodes; none: quorum lan, else a majority of them
	Frames      bool     // heartbeats come as frames to the shared MAC too

	// Base is Shape without the part that follows from the services. Directors with the same
	// Base can change their Shape while they serve. 0: this director cannot.
	Base uint64

	Single     bool       // one director owns all buckets; Shape must cover this
	Preference Preference // which one

	Linger      time.Duration // shortest time that a released bucket stays in rest
	LingerMax   time.Duration // longest such time
	BarrierWait time.Duration // timeout of a Barrier
	Hysteresis  time.Duration // for how long a degradation must last, and be gone, to count
	LeaveWithin time.Duration // timeout of the hand-over before leaving

	// Adaptive allows the ShortLeases of Lease while this node is punctual.
	Adaptive   bool
	TrustPing  bool          // under lan: ping nodes stand in for a third director (B5)
	CalmAfter  time.Duration // see DefaultCalmAfter
	TrustAfter time.Duration // see DefaultTrustAfter

	bugs injectedBugs // empty without the build tag "mutants"
}

func (c *Config) defaults() {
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

// A Kind says what an Action is.
type Kind uint8

// The actions.
const (
	Arm     Kind = iota // arm N, before heartbeat N is sent
	Send                // send Message to the node To, or to all when To is 0
	Confirm             // renew the lease if N is still armed
	Apply               // make Open and Rest the kernel's sets; answer with Applied
	Barrier             // wait for connections; answer with BarrierDone(N)
	Give                // announce half-open connections: buckets are about to move, or just did
	Enter               // make Stage the kernel's stage; on success answer with Entered(N)
	Ping                // ask the ping nodes now; answer each reply with Pinged(N)
)

// An Action is a step for the caller to perform. Its Message is valid until the next
// event.
type Action struct {
	Kind    Kind
	N       uint64
	To      NodeID
	Message Message
	Open    partition.Set
	Rest    partition.Set   // includes Open
	Gained  partition.Set   // of Open: the buckets that were not open before
	Back    bool            // of a Barrier: To has caught up with this node, rather than this node with To
	Lease   time.Duration   // of Arm and Confirm: Config.Lease, or one of its ShortLeases
	Stage   partition.Stage // of Enter
}

// Stats has a Core's counters, among them one for each reason to refuse a message.
type Stats struct {
	Heartbeats      uint64 // acted on
	Acks            uint64
	OldHeartbeats   uint64 // older than or equal to one seen (V2)
	UnknownInc      uint64 // of another incarnation, without a fresh echo of ours
	ForeignCluster  uint64
	ForeignShape    uint64 // another share configuration, or voters that differ in more than one
	ForeignVersion  uint64
	OwnName         uint64 // another machine uses our name
	Clones          uint64 // two machines use one peer's name
	TooManyNodes    uint64
	StaleAcks       uint64
	BadAssignments  uint64
	EpochConflicts  uint64 // one epoch with two contents
	Refused         uint64 // buckets refused to others
	LostGrants      uint64 // buckets open here and refused by others
	Conflicts       uint64 // buckets that two directors had open after a split healed
	ConflictMicros  uint64 // total duration of the conflicts
	Fences          uint64 // H7
	Mutes           uint64 // H6: closed because a peer does not hear us
	FramesLost      uint64 // closed because others hear frames and we do not
	LateTicks       uint64
	Confirms        uint64
	ApplyFailures   uint64
	AssignmentsMade uint64
	Handovers       uint64 // buckets released to a taker that was ready
	BarrierTimeouts uint64
	EventsLost      uint64 // events dropped from a full queue
}
