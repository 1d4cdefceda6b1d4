package membership

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"saru/internal/filechange"
	"saru/partition"
)

const (
	// wireVersion is the protocol version that this node sends. It is also the oldest that was
	// released. Layouts only grow at their end, so the next version is understood too. Any
	// other change of a layout needs a new version, and version 3 must stay readable.
	wireVersion           = 3
	newestReadableVersion = wireVersion + 1
	headerSize            = 24
	// heartbeatFixedSize is the size of a heartbeat's fields between header and sets.
	heartbeatFixedSize = 73
	pinSize            = 12
	divisionChangeSize = 17
	moreFlagsSize      = 2
	standingSize       = 7
	prioritySize       = 2
	primarySize        = 5
	fileReportSize     = 10
	termSize           = 5

	// MaxBuckets is the most buckets that a share can have.
	MaxBuckets = partition.MaxBuckets
	// bucketsPerAssignmentPart is how many buckets one part of an assignment has.
	bucketsPerAssignmentPart = 1024

	// MaxMessage bounds an encoded message, in bytes. A sealed message then fits into one
	// frame on any Ethernet.
	MaxMessage = 1400
	// MaxName bounds a node's name, in bytes. It is the limit for one label of a host name.
	MaxName = 63
	// MaxLease bounds a lease, because a node that hears of a lease may have to wait until it
	// has ended.
	MaxLease = 10 * time.Second
	// MaxNodes bounds the members of a share, because an owner's index takes half a byte on
	// the wire.
	MaxNodes = 16
)

// Type is a message's type on the wire.
type Type uint8

// The messages.
const (
	TypeHeartbeat Type = 1 + iota
	TypeAck
	TypeAssign
	TypeFetch
	TypeChallenge
	TypeProof
)

// The errors of Decode. The receiver has a counter for each.
var (
	ErrTruncated = errors.New("truncated message")
	ErrVersion   = errors.New("message of another version")
	ErrMalformed = errors.New("malformed message")
)

// A NodeID names a node: the first 8 bytes of the SHA-256 of its name.
type NodeID uint64

// ID returns the NodeID of the node called name.
func ID(name string) NodeID {
	sum := sha256.Sum256([]byte(name))
	return NodeID(binary.BigEndian.Uint64(sum[:]))
}

func (id NodeID) String() string { return fmt.Sprintf("%016x", uint64(id)) }

// ClusterID is a cluster's name on the wire.
func ClusterID(name string) uint32 {
	sum := sha256.Sum256([]byte("cluster " + name))
	return binary.BigEndian.Uint32(sum[:])
}

// An Epoch numbers assignments: they are ordered by term, then counter, then
// issuer (the incarnation that issued it).
type Epoch struct {
	Term    uint32
	Counter uint32
	Issuer  uint64
}

// Compare is -1, 0 or 1 as e is lower than, equal to or higher than o.
func (e Epoch) Compare(o Epoch) int {
	return cmp.Or(cmp.Compare(e.Term, o.Term), cmp.Compare(e.Counter, o.Counter), cmp.Compare(e.Issuer, o.Issuer))
}

func (e Epoch) String() string { return fmt.Sprintf("%d.%d", e.Term, e.Counter) }

// A Header begins every message.
type Header struct {
	Share   uint16
	Cluster uint32
	From    NodeID
	// Inc is the sender's incarnation.
	Inc uint64
}

// State is a director's state, as its heartbeats announce it.
type State uint8

// The states of a director.
const (
	// Joining means that the director listens for other nodes and waits for connections. It
	// claims nothing new.
	Joining State = iota
	// Ready means that the director may get buckets.
	Ready
	// Draining means that the director gives its share away, but stays a member.
	Draining
	// Fenced means that the director closes everything, as after a lapsed lease. It then joins
	// again.
	Fenced
	// Left means that the director has closed everything and has gone.
	Left

	// Degraded is Ready, but the director is among the last to get buckets. This state appears
	// only in the status and in events. On the wire it is a flag.
	Degraded
)

func (s State) String() string {
	switch s {
	case Joining:
		return "joining"
	case Ready:
		return "ready"
	case Draining:
		return "draining"
	case Fenced:
		return "fenced"
	case Left:
		return "left"
	case Degraded:
		return "degraded"
	}
	return fmt.Sprintf("State(%d)", uint8(s))
}

// A Message is one of *Heartbeat, *Ack, *Assignment, *Fetch, *Challenge and *Proof.
type Message interface {
	// Append appends the message as it goes over the wire.
	Append(b []byte) []byte
	header() *Header
}

// The flags of a heartbeat.
const (
	// FlagLeave means that the sender has closed everything and sends nothing more.
	FlagLeave = 1 << iota
	// FlagGoing means that the sender gives its share away, in order to leave or because a
	// tracker has withdrawn it. A director that is not the primary always sets it.
	FlagGoing
	// FlagWitness means that the sender votes and never gets buckets.
	FlagWitness
	// FlagDegraded means that the sender serves worse than other directors could.
	FlagDegraded
	// FlagIneligible means that the sender reaches fewer ping nodes or voters than other
	// directors.
	FlagIneligible
	// FlagFrames means that the sender receives frames to the shared MAC, and has no reason to
	// think that it is cut off from the clients.
	FlagFrames
	// FlagAside means that the sender has closed everything, and that nobody need wait for its
	// acks.
	FlagAside
	// FlagCut means that the sender lacks two-way contact with some director, or has a poor link,
	// and so can gain nothing.
	FlagCut
	// FlagPin means that a Pin follows the echoes.
	FlagPin
	// FlagAdaptive means that the sender follows the rules B for short leases.
	FlagAdaptive
	// FlagPaused means that the sender's short lease has run out, so that it serves none of
	// its open buckets.
	FlagPaused
	// FlagChange means that the sender takes part in changes of division. A Change follows the
	// echoes and the Pin.
	FlagChange
	// flagMore means that Heartbeat.moreFlags follows the Change. Versions up to 0.2.0 never
	// set it, so it also shows that the sender knows those flags.
	flagMore
	// flagSteady means that nothing has changed or been late at the sender for a while, and that it
	// sends another heartbeat at once if an ack is missing (rule H12).
	flagSteady
	// flagPrimary means that Heartbeat.primary follows the fields of the moreFlags.
	flagPrimary
	// flagFile means that Heartbeat.file follows the primary.
	flagFile
)

// The flags of Heartbeat.moreFlags.
const (
	// moreFlagResources means that the sender runs the share's resources, or is about to start
	// them.
	moreFlagResources = 1 << iota
	// moreFlagMACs means that Heartbeat.MACs follows the moreFlags.
	moreFlagMACs
	// moreFlagStanding means that the sender's standing follows the MACs. It is set in mode single.
	moreFlagStanding
	// moreFlagLAN means that Heartbeat.LAN follows the standing.
	moreFlagLAN
	// moreFlagAddressless means that the sender's addressless shapes follow the LAN report.
	moreFlagAddressless
	// moreFlagPriority means that the sender's priority follows the addressless shapes.
	moreFlagPriority
)

// These parts of Heartbeat.moreFlags are counted from its upper end. No field follows for them.
const (
	// moreFlagDelaysFailback means that the sender has not been fit for its Config.FailbackDelay.
	moreFlagDelaysFailback = 1 << 15
	// moreMaskFailedTrackers covers the number of the sender's trackers that fail.
	moreMaskFailedTrackers = 7 << failedTrackersShift
	failedTrackersShift    = 12
	// moreFlagChecksLink means that the sender follows the rules H10 and H11, and so sets the
	// flags about its link.
	moreFlagChecksLink = 1 << 11
	// moreFlagPoorLink means that the sender's own link loses or delays packets.
	moreFlagPoorLink = 1 << 10
	// moreFlagMissesPeer means that the sender misses some director's heartbeats, and will soon
	// take that director for dead.
	moreFlagMissesPeer = 1 << 9
	// moreFlagHearsNothing means that nothing has reached the sender for a lease wait.
	moreFlagHearsNothing = 1 << 8
	// moreFlagLacksConnections means that the sender gets no copies of the others' connections.
	moreFlagLacksConnections = 1 << 7
	// moreFlagLostHosts means that no host on the sender's LAN answers it.
	moreFlagLostHosts = 1 << 6
)

// An Echo is an entry in a heartbeat. It names the newest heartbeat that the sender has
// received from one peer, which shows that peer that it is heard.
type Echo struct {
	Node NodeID
	Inc  uint64
	N    uint64
}

// A Heartbeat claims the buckets that its sender may have open, and the buckets that it wants.
type Heartbeat struct {
	Header
	// N is the heartbeat's number. It rises by one with each heartbeat of a run.
	N uint64
	// Lease is the sender's lease. The wire carries whole microseconds.
	Lease time.Duration
	// Shape is the sender's Config.Shape. It is 0 for a witness, which knows none.
	Shape uint64
	// Host is the sender's Config.Host. It distinguishes a restart from a second machine with
	// the same name.
	Host uint64
	// Epoch and Hash identify the assignment that the sender follows.
	Epoch Epoch
	Hash  uint64
	// Since is the sender's seniority: the epoch in which this incarnation got its seat, or
	// last resigned as the master. Its Issuer is zero.
	Since Epoch
	// Seats is the number of seats in the assignment that the sender follows.
	Seats  uint8
	State  State
	Flags  uint16
	Weight uint16
	// Reach is the number of ping nodes that answer the sender.
	Reach uint8
	// Longer is the longest lease that the sender has heard of, in units of 40 ms. It is 0
	// unless that lease is longer than the sender's own.
	Longer uint8
	// Freeze counts how often planned moves were frozen and thawed. They are frozen while it
	// is odd.
	Freeze uint32
	// Words is the size of the sets in 8-byte words, from 1 to 64.
	Words int
	Open  partition.Set
	Want  partition.Set
	// Rest are the buckets whose established flows the sender admits, and for which it has all
	// connections.
	Rest partition.Set
	Name string
	// Voters is in ascending order. It is empty under quorum lan.
	Voters []NodeID
	// Heard names the newest heartbeat of each peer that the sender hears.
	Heard []Echo
	// Pin is sent only with FlagPin.
	Pin Pin
	// Change is sent only with FlagChange.
	Change Change
	// moreFlags is sent only with flagMore.
	moreFlags uint16
	// MACs is zero if the sender has no share, or is of a version up to 0.2.0.
	MACs MACs
	// standing is sent only with moreFlagStanding.
	standing standing
	// LAN is zero unless some director's frames are missing at the sender.
	LAN LANReport
	// addressless is sent only with moreFlagAddressless.
	addressless addresslessShapes
	// priority is sent only with moreFlagPriority.
	priority priorityReport
	// primary is sent only with flagPrimary. Its term has no flag, and stands at the end if there is one.
	primary primaryReport
	// file is sent only with flagFile.
	file filechange.Report
	// forwarding has no flag, and stands at the end unless it is ForwardingUnknown. It is never sent with
	// flagPrimary, which belongs to mode single.
	forwarding Forwarding
}

// Claims returns what the heartbeat claims.
func (h *Heartbeat) Claims() partition.Set { return h.Open.Union(h.Want) }

// An Ack answers one heartbeat of one incarnation.
type Ack struct {
	Header
	To      NodeID
	ToInc   uint64
	N       uint64
	Epoch   Epoch
	Hash    uint64
	Words   int
	Granted partition.Set
	Refused partition.Set
	// Consent is the last byte on the wire, and is omitted if it is NoAnswer.
	Consent Consent
}

// A Fetch asks for the assignment of an epoch seen in a heartbeat or ack.
type Fetch struct {
	Header
	Epoch Epoch
}

// A Seat is one director's entry in an assignment: its identity, seniority and weight.
type Seat struct {
	Node NodeID
	Inc  uint64
	// Since is the director's seniority: the epoch in which this incarnation got its seat, or
	// last resigned as the master. Its Issuer is zero.
	Since  Epoch
	Weight uint16
}

// A LostSeat names a director that was in the previous assignment but is not in this one, and
// the cause.
type LostSeat struct {
	Node NodeID
	Why  Cause
}

// An Assignment gives each bucket an owner, which then claims it. It is immutable. A
// large one is sent in parts.
type Assignment struct {
	Header
	Epoch Epoch
	Hash  uint64
	Shape uint64
	// Buckets is the number of buckets of the whole share, also in a part.
	Buckets int
	Seats   []Seat
	// Gone lists the directors that lost their seats with this assignment. It serves only for
	// events.
	Gone []LostSeat
	// First is the bucket that Owner begins with. It is 0 except in a part.
	First int
	// Owner has an index into Seats for each bucket.
	Owner []uint8
}

// hasAllOwners reports whether a has the owners of all buckets.
func (a *Assignment) hasAllOwners() bool { return len(a.Owner) == a.Buckets }

// A Challenge asks the node To for a Proof. The layouts of both are the same in all versions.
type Challenge struct {
	Header
	To NodeID
}

// A Proof shows that its sender is alive. ToInc is the incarnation that sent the Challenge,
// which no replay can name.
type Proof struct {
	Header
	To    NodeID
	ToInc uint64
}

func (h *Header) header() *Header { return h }

func (h *Header) append(b []byte, t Type) []byte {
	b = append(b, byte(t), wireVersion)
	b = binary.BigEndian.AppendUint16(b, h.Share)
	b = binary.BigEndian.AppendUint32(b, h.Cluster)
	b = binary.BigEndian.AppendUint64(b, uint64(h.From))
	return binary.BigEndian.AppendUint64(b, h.Inc)
}

func appendEpoch(b []byte, e Epoch) []byte {
	b = binary.BigEndian.AppendUint32(b, e.Term)
	b = binary.BigEndian.AppendUint32(b, e.Counter)
	return binary.BigEndian.AppendUint64(b, e.Issuer)
}

// Append implements Message.
func (h *Heartbeat) Append(b []byte) []byte {
	b = h.append(b, TypeHeartbeat)
	b = binary.BigEndian.AppendUint64(b, h.N)
	b = binary.BigEndian.AppendUint32(b, uint32(h.Lease.Microseconds()))
	b = binary.BigEndian.AppendUint64(b, h.Shape)
	b = binary.BigEndian.AppendUint64(b, h.Host)
	b = appendEpoch(b, h.Epoch)
	b = binary.BigEndian.AppendUint64(b, h.Hash)
	b = binary.BigEndian.AppendUint32(b, h.Since.Term)
	b = binary.BigEndian.AppendUint32(b, h.Since.Counter)
	b = append(b, byte(h.State), h.Seats)
	b = binary.BigEndian.AppendUint16(b, h.Flags)
	b = binary.BigEndian.AppendUint16(b, h.Weight)
	b = append(b, h.Reach, h.Longer)
	b = binary.BigEndian.AppendUint32(b, h.Freeze)
	b = append(b, byte(h.Words))
	b = appendBucketSet(b, &h.Open, h.Words, 0)
	b = appendBucketSet(b, &h.Want, h.Words, 0)
	b = h.appendEstablishedSet(b)
	b = append(b, byte(len(h.Name)))
	b = append(b, h.Name...)
	b = append(b, byte(len(h.Voters)))
	for _, v := range h.Voters {
		b = binary.BigEndian.AppendUint64(b, uint64(v))
	}
	b = append(b, byte(len(h.Heard)))
	for _, e := range h.Heard {
		b = binary.BigEndian.AppendUint64(b, uint64(e.Node))
		b = binary.BigEndian.AppendUint64(b, e.Inc)
		b = binary.BigEndian.AppendUint64(b, e.N)
	}
	if h.Flags&FlagPin != 0 {
		b = binary.BigEndian.AppendUint32(b, h.Pin.Serial)
		b = binary.BigEndian.AppendUint64(b, uint64(h.Pin.Node))
	}
	if h.Flags&FlagChange != 0 {
		b = binary.BigEndian.AppendUint64(b, h.Change.Base)
		b = binary.BigEndian.AppendUint64(b, h.Change.Next)
		b = append(b, byte(h.Change.Step))
	}
	if h.Flags&flagMore != 0 {
		b = binary.BigEndian.AppendUint16(b, h.moreFlags)
		if h.moreFlags&moreFlagMACs != 0 {
			b = h.MACs.append(b)
		}
		if h.moreFlags&moreFlagStanding != 0 {
			b = append(b, h.standing.reachesPingNode)
			b = binary.BigEndian.AppendUint16(b, h.standing.clientRecency)
			b = binary.BigEndian.AppendUint32(b, h.standing.ownedSeconds)
		}
		if h.moreFlags&moreFlagLAN != 0 {
			b = h.LAN.append(b)
		}
		if h.moreFlags&moreFlagAddressless != 0 {
			b = h.addressless.append(b)
		}
		if h.moreFlags&moreFlagPriority != 0 {
			b = h.priority.append(b)
		}
	}
	if h.Flags&flagPrimary != 0 {
		b = h.primary.appendState(b)
	}
	if h.Flags&flagFile != 0 {
		b = appendFileReport(b, h.file)
	}
	if h.primary.HasTerm {
		b = h.primary.appendTerm(b)
	}
	if h.Flags&flagPrimary == 0 && h.forwarding != ForwardingUnknown {
		b = append(b, byte(h.forwarding))
	}
	return b
}

// appendEstablishedSet appends h.Rest. That set usually differs little from h.Open, so the
// difference is sent if that is shorter.
func (h *Heartbeat) appendEstablishedSet(b []byte) []byte {
	diff := h.Rest.Minus(h.Open).Union(h.Open.Minus(h.Rest))
	if encodedSetSize(&diff, h.Words) < encodedSetSize(&h.Rest, h.Words) {
		return appendBucketSet(b, &diff, h.Words, encodingRelative)
	}
	return appendBucketSet(b, &h.Rest, h.Words, 0)
}

// size returns how many bytes Append appends.
func (h *Heartbeat) size() int {
	diff := h.Rest.Minus(h.Open).Union(h.Open.Minus(h.Rest))
	restSize := min(encodedSetSize(&diff, h.Words), encodedSetSize(&h.Rest, h.Words))
	return h.sizeWithoutSets() + encodedSetSize(&h.Open, h.Words) + encodedSetSize(&h.Want, h.Words) + restSize
}

// sizeWithoutSets returns the heartbeat's size without the sets.
func (h *Heartbeat) sizeWithoutSets() int {
	size := headerSize + heartbeatFixedSize + 3 + len(h.Name) + 8*len(h.Voters) + 24*len(h.Heard)
	if h.Flags&FlagPin != 0 {
		size += pinSize
	}
	if h.Flags&FlagChange != 0 {
		size += divisionChangeSize
	}
	if h.Flags&flagMore != 0 {
		size += moreFlagsSize
		if h.moreFlags&moreFlagMACs != 0 {
			size += macsSize
		}
		if h.moreFlags&moreFlagStanding != 0 {
			size += standingSize
		}
		if h.moreFlags&moreFlagLAN != 0 {
			size += lanReportSize
		}
		if h.moreFlags&moreFlagAddressless != 0 {
			size += addresslessShapesSize
		}
		if h.moreFlags&moreFlagPriority != 0 {
			size += prioritySize
		}
	}
	if h.Flags&flagPrimary != 0 {
		size += primarySize
	}
	if h.Flags&flagFile != 0 {
		size += fileReportSize
	}
	if h.primary.HasTerm {
		size += termSize
	}
	return size
}

// shrinkToFit shrinks the heartbeat to MaxMessage. It always keeps Open whole; later
// heartbeats carry the remainder of Want and Rest.
func (h *Heartbeat) shrinkToFit() {
	if h.sizeWithoutSets()+3*(1+h.Words*8) <= MaxMessage {
		return
	}
	for h.size() > MaxMessage {
		more := h.Rest.Minus(h.Open)
		switch {
		case !h.Want.Empty():
			h.Want = lowestBuckets(&h.Want, h.Want.Len()/2)
		case !more.Empty():
			h.Rest = h.Rest.Intersect(h.Open).Union(lowestBuckets(&more, more.Len()/2))
		default:
			h.Rest = partition.Set{}
		}
	}
}

// Append implements Message.
func (a *Ack) Append(b []byte) []byte {
	b = a.append(b, TypeAck)
	b = binary.BigEndian.AppendUint64(b, uint64(a.To))
	b = binary.BigEndian.AppendUint64(b, a.ToInc)
	b = binary.BigEndian.AppendUint64(b, a.N)
	b = appendEpoch(b, a.Epoch)
	b = binary.BigEndian.AppendUint64(b, a.Hash)
	b = append(b, byte(a.Words))
	b = appendBucketSet(b, &a.Granted, a.Words, 0)
	b = appendBucketSet(b, &a.Refused, a.Words, 0)
	if a.Consent != NoAnswer {
		b = append(b, byte(a.Consent))
	}
	return b
}

// Append implements Message.
func (f *Fetch) Append(b []byte) []byte {
	return appendEpoch(f.append(b, TypeFetch), f.Epoch)
}

// Append implements Message.
func (c *Challenge) Append(b []byte) []byte {
	return binary.BigEndian.AppendUint64(c.append(b, TypeChallenge), uint64(c.To))
}

// Append implements Message.
func (p *Proof) Append(b []byte) []byte {
	b = p.append(b, TypeProof)
	b = binary.BigEndian.AppendUint64(b, uint64(p.To))
	return binary.BigEndian.AppendUint64(b, p.ToInc)
}

// Append implements Message.
func (a *Assignment) Append(b []byte) []byte {
	b = a.append(b, TypeAssign)
	b = appendEpoch(b, a.Epoch)
	b = binary.BigEndian.AppendUint64(b, a.Hash)
	return a.appendContent(b)
}

func (a *Assignment) appendContent(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(b, a.Shape)
	b = binary.BigEndian.AppendUint16(b, uint16(a.Buckets))
	b = append(b, byte(len(a.Seats)))
	for _, s := range a.Seats {
		b = binary.BigEndian.AppendUint64(b, uint64(s.Node))
		b = binary.BigEndian.AppendUint64(b, s.Inc)
		b = binary.BigEndian.AppendUint32(b, s.Since.Term)
		b = binary.BigEndian.AppendUint32(b, s.Since.Counter)
		b = binary.BigEndian.AppendUint16(b, s.Weight)
	}
	b = append(b, byte(len(a.Gone)))
	for _, g := range a.Gone {
		b = append(binary.BigEndian.AppendUint64(b, uint64(g.Node)), byte(g.Why))
	}
	b = binary.BigEndian.AppendUint16(b, uint16(a.First))
	b = binary.BigEndian.AppendUint16(b, uint16(len(a.Owner)))
	for i := 0; i < len(a.Owner); i += 2 {
		b = append(b, a.Owner[i]<<4|a.Owner[i+1])
	}
	return b
}

// contentHash returns the hash that a whole assignment of this content, and
// each part of it, must carry.
func (a *Assignment) contentHash() uint64 {
	sum := sha256.Sum256(a.appendContent(appendEpoch(nil, a.Epoch)))
	return binary.BigEndian.Uint64(sum[:])
}

// SenderOf returns the sender of m.
func SenderOf(m Message) NodeID { return m.header().From }

// ShareOf returns which share of which cluster m is about.
func ShareOf(m Message) (cluster uint32, share uint16) {
	h := m.header()
	return h.Cluster, h.Share
}
