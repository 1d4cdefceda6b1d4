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
	// DefaultBarrierWait is how long a director waits for a peer's connections to be
	// synchronised before it takes over buckets. It is long: a planned move is not urgent, and
	// a timeout may lose connections.
	DefaultBarrierWait = 8 * time.Second
	// DefaultLeaveWithin is long enough for a whole hand-over. The taker synchronises the
	// connections, the giver goes on serving established flows for Linger, and the connections
	// are synchronised once more.
	DefaultLeaveWithin = 20 * time.Second
	DefaultHysteresis  = 10 * time.Second
)

// A Config describes a Core's node and share.
type Config struct {
	// Node is this node's name, of at most MaxName bytes.
	Node string
	// Incarnation identifies this run of the daemon. It is random, and new at every start.
	Incarnation uint64
	// Host identifies the machine's boot and the network namespace. Runs with the same Host
	// share one packet filter in the kernel, so a new run has closed the buckets of the
	// previous one.
	Host    uint64
	Cluster string
	Share   uint16
	// Shape is a hash of the settings that decide which bucket a packet belongs to. Directors
	// must agree on it. It does not cover the voters, and may be 0 for a witness.
	Shape uint64
	// Buckets is the number of buckets, a power of two from 2 to MaxBuckets.
	Buckets int
	// Lease is for how long this node may admit packets after it sent a heartbeat that was
	// granted.
	Lease time.Duration
	// Interval is the time between two calls of Tick, each of which sends a heartbeat.
	Interval time.Duration
	// Arm is for how long after its sending a heartbeat can still renew the lease. Grants that
	// arrive later do not count.
	Arm time.Duration
	// Settle is how long this node waits before it opens a bucket that another director has
	// released. Copies of a packet that the other director admitted may be under way for that
	// long.
	Settle time.Duration
	Weight uint16
	// Witness is set for a node that votes and never gets buckets.
	Witness bool
	// Voters lists at most MaxNodes nodes, of which a majority must grant. An empty list
	// selects quorum lan.
	Voters []NodeID
	// Frames is set if heartbeats are also sent as Ethernet frames to the shared MAC address.
	// They then test the path by which the clients' packets arrive.
	Frames bool
	// HasOwnNetwork is set if heartbeats also travel on another network than the clients' LAN.
	// The caller must then call NoteUnicastFrame, and heed NeedsLANEvidence.
	HasOwnNetwork bool
	// ChecksLink lets a director under quorum lan find out whose link is at fault when heartbeats
	// go unanswered. The caller must then perform the action CheckLink.
	ChecksLink bool
	// MACs are announced to the peers.
	MACs MACs

	// Base is like Shape, but does not cover the virtual services. Directors with the same
	// Base can change their Shape while they serve. If Base is 0, this director cannot.
	Base uint64
	// Addressless lets this director serve beside directors with other virtual addresses. If it
	// is zero, they are foreign.
	Addressless Addressless

	// Single gives all buckets to one director, while the others stand by. The caller must
	// include this setting in the hash Shape.
	Single bool
	// Preference chooses the owner if Single is set.
	Preference Preference
	// FailbackDelay is how long this director must have been fit before it takes the share from
	// an equally fit owner by preference. A master of a version up to 0.2.0 ignores it.
	FailbackDelay time.Duration
	// Priorities has a number from 1 to MaxPriority for each entry of Preference.Order. The last
	// number also counts for all further directors. If all directors have priorities, the highest
	// wins, and each director's own Preference.Failback says whether it displaces an owner.
	Priorities []int
	// AddrOf, unless nil, returns a node's IP address as text, or "" if that is not known. It
	// lets Preference.Order name directors by address. It must not block.
	AddrOf func(NodeID) string

	// HasLocalConns is set if the connections end at the directors themselves, and so cannot
	// follow a bucket. With Single no bucket lingers then. Otherwise a bucket lingers until the
	// caller ends that with EndUnusedLingering, whatever LingerMax is.
	HasLocalConns bool
	// Linger is the shortest time for which this node goes on admitting the established flows
	// of a bucket that it has handed over.
	Linger time.Duration
	// LingerMax is the longest time for which this node goes on admitting the established
	// flows of a bucket that it has handed over.
	LingerMax time.Duration
	// BarrierWait is how long this node waits for the answer to the action Barrier, which
	// synchronises connections with a peer.
	BarrierWait time.Duration
	// Hysteresis is how long a degradation must have lasted, or been over, before it is
	// announced. Before the node first joins, a degradation ends at once.
	Hysteresis time.Duration
	// LeaveWithin is the timeout for the hand-over of all buckets after Leave.
	LeaveWithin time.Duration

	// Adaptive lets this node use one of the ShortLeases instead of Lease while its ticks and
	// acks are on time. A shorter lease makes a failover faster.
	Adaptive bool
	// TrustPing lets a cluster of two directors use short leases under quorum lan. Replies from
	// ping nodes then show that the silent peer is dead, which otherwise takes a third director
	// (rule B5).
	TrustPing bool
	// CalmAfter is for how long a short lease is not used after a tick or an ack was slightly
	// late for it; see DefaultCalmAfter.
	CalmAfter time.Duration
	// TrustAfter is for how long a short lease is not used after a tick or an ack was late by
	// more than that lease's whole length.
	TrustAfter time.Duration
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
	// Arm asks the caller to prepare the kernel's lease for a renewal by heartbeat N, before
	// that heartbeat is sent. Confirm completes the renewal once the heartbeat is granted.
	Arm Kind = iota
	// Send asks the caller to send Message to the node To, or to all nodes if To is 0.
	Send
	// Confirm asks the caller to renew the kernel's lease, unless too much time has passed
	// since the Arm for heartbeat N.
	Confirm
	// Apply asks the caller to set the kernel's filter: it shall admit new flows in the
	// buckets Open, and established flows in the buckets Rest. The caller answers with
	// Core.Applied.
	Apply
	// Barrier asks the caller to wait until syncd has synchronised the connections with the
	// node To, and then to call Core.BarrierDone with N.
	Barrier
	// AnnounceHalfOpen asks the caller to announce the half-open connections, because buckets
	// are about to move or have just moved.
	AnnounceHalfOpen
	// Enter asks the caller to move the kernel's filter to Stage, one of the stages of a
	// change from one division of packets into buckets to another. If that succeeds, the
	// caller calls Core.Entered with N.
	Enter
	// Ping asks the caller to ping the ping nodes now, and to report each reply with
	// Pinged(N).
	Ping
	// CheckLink asks the caller to send a request to a host on the clients' LAN, such as an ARP
	// request to the router, and to report each reply with NoteLinkReply.
	CheckLink
)

// An Action is a step for the caller to perform. Its Message is valid until the next input.
type Action struct {
	Kind Kind
	// N is the number of a heartbeat, or the token that the caller's answer must repeat.
	N       uint64
	To      NodeID
	Message Message
	// IsOnePath is for a Send: the cluster is steady, so one copy for each receiver suffices. That is
	// a frame if Core.IsReachedByFrames, and otherwise a datagram to the receiver's address. A
	// message for all nodes must be sent as a frame in any case. The caller may ignore IsOnePath.
	IsOnePath bool
	Open      partition.Set
	// Rest is for an Apply: the buckets whose established flows the filter shall admit. It
	// includes Open.
	Rest partition.Set
	// Gained are the buckets of Open that were not open before.
	Gained partition.Set
	// Back sets the direction of a Barrier. If it is set, the caller waits until the node To
	// has this node's connections. Otherwise it waits until this node has those of To.
	Back bool
	// Lease is the length of the lease that an Arm or a Confirm is for: Config.Lease, or one
	// of its ShortLeases.
	Lease time.Duration
	// Stage is the stage of a change of division to which the action Enter moves the kernel's
	// filter.
	Stage partition.Stage
}

// Stats holds a Core's counters, among them one for each reason to refuse a message. The names
// of the fields become labels of metrics.
type Stats struct {
	// Heartbeats counts the peers' heartbeats that were acted on.
	Heartbeats uint64
	Acks       uint64
	// OldHeartbeats counts heartbeats that were no newer than one already seen (rule V2).
	OldHeartbeats uint64
	// UnknownInc counts heartbeats that were ignored because they came from another run of a
	// known peer, and might be replays: they named no recent heartbeat of this node.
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
	// Refused counts the buckets that other directors claimed, and that this node refused as a
	// voter.
	Refused uint64
	// LostGrants counts the buckets that were open here when a voter refused them.
	LostGrants uint64
	// Conflicts counts the buckets that two directors had open after a split healed.
	Conflicts uint64
	// ConflictMicros is the total duration of the conflicts, in microseconds.
	ConflictMicros uint64
	// Fences counts how often this node closed everything and joined again (rule H7).
	Fences uint64
	// Mutes counts how often this node closed its buckets because a peer did not hear it (rule
	// H6).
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
