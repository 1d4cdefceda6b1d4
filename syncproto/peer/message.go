package peer

import (
	"encoding/binary"
	"errors"
	"math"
	"time"

	"saru/conntable"
	"saru/internal/base/bytereader"
)

const (
	// protocolVersion is the newest version that this node understands. Heartbeats
	// announce it, so that a later release can fall back to it.
	protocolVersion = 2

	typeRecords        = 1
	typeHeartbeat      = 2
	typeNACK           = 3
	typeReceiptRequest = 5
	typeReceipt        = 6
	typePullRequest    = 16
	typeBulkBegin      = 17
	typeBulkRecords    = 18
	typeStreamEnd      = 19
	typeRepairRequest  = 20
	typeResumeCursor   = 21

	headerSize = 8

	// A message of records carries the time since it was first sent, so that a resent record
	// does not live too long. The field is at ageFieldOffset, in units of messageAgeUnit.
	ageFieldOffset = 2
	messageAgeUnit = 16 * time.Millisecond

	// MaxName is the longest name of a node, in bytes.
	MaxName = 64
	// maxNACKRanges bounds the ranges in one NACK.
	maxNACKRanges = 64
)

const (
	// flagSynced marks a sender that is synced.
	flagSynced = 1 << iota
	// flagWantsHeartbeat asks all peers to send a heartbeat soon.
	flagWantsHeartbeat
	// flagAnnouncesKernelEntries marks a sender that will announce the entries that it found in its
	// kernel at start, so that synced peers need not pull its table (Config.TellsFound).
	flagAnnouncesKernelEntries
	// flagShedding marks a sender whose table has no room for all records (Session.SetShedding).
	flagShedding
)

var (
	errVersion   = errors.New("another version of the protocol")
	errMalformed = errors.New("malformed message")
)

// A header is the common beginning of all messages.
type header struct {
	version uint8
	typ     uint8
	// age is the time since the message was first sent, in units of messageAgeUnit. Only
	// messages of records use it.
	age  uint16
	node conntable.NodeID
}

// layoutVersionOf returns the protocol version in which a type of message got its present
// layout. A message carries that version, the lowest that can read it.
func layoutVersionOf(typ uint8) uint8 {
	switch typ {
	case typeRecords, typePullRequest, typeBulkRecords, typeRepairRequest:
		return 2
	}
	return 1
}

// appendHeader begins a message, with an age of zero.
func appendHeader(b []byte, typ uint8, node conntable.NodeID) []byte {
	return binary.BigEndian.AppendUint32(append(b, layoutVersionOf(typ), typ, 0, 0), uint32(node))
}

// parse reads the header of the message b, and returns a reader for the rest.
func (h *header) parse(b []byte) (c reader, err error) {
	c.Reader = bytereader.New(b)
	*h = header{c.Uint8(), c.Uint8(), c.Uint16(), conntable.NodeID(c.Uint32())}
	switch {
	case c.Failed() || h.node == 0:
		return c, errMalformed
	case h.version < layoutVersionOf(h.typ) || h.version > protocolVersion:
		return c, errVersion
	}
	return c, nil
}

// recordsHeader is the header of a message of records.
type recordsHeader struct {
	sequence uint64
	clock    uint64
	// age is the time since the message was first sent.
	age time.Duration
}

func (h *recordsHeader) append(b []byte, node conntable.NodeID) []byte {
	start := len(b)
	b = binary.BigEndian.AppendUint64(appendHeader(b, typeRecords, node), h.clock)
	b = binary.AppendUvarint(b, h.sequence)
	setMessageAge(b[start:], h.age)
	return b
}

func (h *recordsHeader) parse(m *header, c *reader) error {
	h.clock = c.Uint64()
	h.sequence = c.Uvarint(conntable.MaxClock)
	h.age = time.Duration(m.age) * messageAgeUnit
	if c.Failed() || h.sequence == 0 || h.clock > conntable.MaxClock {
		return errMalformed
	}
	return nil
}

// setMessageAge writes the age, rounded up, into an encoded message of records. The field
// saturates, but peers never request a message that old.
func setMessageAge(message []byte, age time.Duration) {
	binary.BigEndian.PutUint16(message[ageFieldOffset:], uint16(min((age+messageAgeUnit-1)/messageAgeUnit, math.MaxUint16)))
}

// A heartbeat states a node's sequence numbers, clock and digest (docs/internals/formats.md, section 3).
type heartbeat struct {
	incarnation         uint64
	highestSeq          uint64
	lowestResendableSeq uint64
	clock               uint64
	digestHorizon       uint64
	digest              uint64
	connections         uint32
	flags               uint16
	tcpPort             uint16
	name                string

	// version is the highest protocol version that the sender understands.
	version uint8
	// streamsServed is the number of streams that the sender is serving.
	streamsServed uint8
	// recordsPerSecond is the number of records that the sender announced in the last second.
	recordsPerSecond uint32
	// questionID is a number that the sender asks all peers to echo, or 0. A peer echoes it
	// once it has all datagrams up to highestSeq.
	questionID  uint64
	answers     []questionAnswer
	pathReports []pathReport
}

// A pathReport is a node's report on the datagrams that it receives from one peer.
type pathReport struct {
	node conntable.NodeID
	// largestDatagram is that of the largest datagram that arrived recently.
	largestDatagram uint16
	// needsUnicast is set if the peer's multicast does not arrive.
	needsUnicast bool
}

const pathFlagUnicast = 1 << 0

// A questionAnswer echoes the question ID from a node's heartbeat. It shows that node that the
// answering heartbeat is fresh, and that its earlier records have arrived.
type questionAnswer struct {
	node       conntable.NodeID
	questionID uint64
}

// maxAnswersPerHeartbeat bounds the answers in one heartbeat. The rest go into the next.
const maxAnswersPerHeartbeat = 32

func (h *heartbeat) append(b []byte, node conntable.NodeID) []byte {
	b = appendHeader(b, typeHeartbeat, node)
	for _, v := range [...]uint64{h.incarnation, h.highestSeq, h.lowestResendableSeq, h.clock, h.digestHorizon, h.digest} {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	b = binary.BigEndian.AppendUint32(b, h.connections)
	b = binary.BigEndian.AppendUint16(b, h.flags)
	b = binary.BigEndian.AppendUint16(b, h.tcpPort)
	b = append(append(b, byte(len(h.name))), h.name...)
	b = append(b, h.version, h.streamsServed, byte(len(h.answers)), byte(len(h.pathReports)))
	b = binary.BigEndian.AppendUint32(b, h.recordsPerSecond)
	b = binary.BigEndian.AppendUint64(b, h.questionID)
	for _, a := range h.answers {
		b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(b, uint32(a.node)), a.questionID)
	}
	for _, p := range h.pathReports {
		b = binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint32(b, uint32(p.node)), p.largestDatagram)
		b = append(b, boolByte(p.needsUnicast)*pathFlagUnicast, 0)
	}
	return b
}

func boolByte(v bool) byte {
	if v {
		return 1
	}
	return 0
}

// parse reads a heartbeat, reusing h's slices. name points into the message; copy
// it to keep it.
func (h *heartbeat) parse(c *reader) (name []byte, err error) {
	*h = heartbeat{
		answers: h.answers[:0], pathReports: h.pathReports[:0],
		incarnation: c.Uint64(), highestSeq: c.Uint64(), lowestResendableSeq: c.Uint64(), clock: c.Uint64(), digestHorizon: c.Uint64(), digest: c.Uint64(),
		connections: c.Uint32(), flags: c.Uint16(), tcpPort: c.Uint16(),
	}
	name = parseName(c)
	if c.Failed() || h.clock > conntable.MaxClock || h.incarnation > conntable.MaxClock || h.tcpPort == 0 ||
		h.highestSeq > conntable.MaxClock || h.lowestResendableSeq > h.highestSeq+1 {
		return nil, errMalformed
	}
	h.parseFieldsAfterName(c)
	if c.Failed() {
		return nil, errMalformed
	}
	return name, nil
}

// parseFieldsAfterName reads the fields after the name.
func (h *heartbeat) parseFieldsAfterName(c *reader) {
	h.version, h.streamsServed = c.Uint8(), c.Uint8()
	answers, paths := int(c.Uint8()), int(c.Uint8())
	h.recordsPerSecond, h.questionID = c.Uint32(), c.Uint64()
	if answers > maxAnswersPerHeartbeat || paths > maxPeers {
		c.Fail()
	}
	for range answers {
		if a := (questionAnswer{conntable.NodeID(c.Uint32()), c.Uint64()}); !c.Failed() {
			h.answers = append(h.answers, a)
		}
	}
	for range paths {
		p := pathReport{node: conntable.NodeID(c.Uint32()), largestDatagram: c.Uint16(), needsUnicast: c.Uint8()&pathFlagUnicast != 0}
		c.Uint8()
		if !c.Failed() {
			h.pathReports = append(h.pathReports, p)
		}
	}
}

// parseName reads a name: 1 to MaxName printable ASCII bytes, since it goes
// to logs and terminals.
func parseName(c *reader) []byte {
	name := c.LengthPrefixedBytes()
	c.Require(len(name) > 0 && len(name) <= MaxName)
	for _, ch := range name {
		c.Require(ch > ' ' && ch <= '~')
	}
	return name
}

// A nack asks a peer to resend the datagrams with some ranges of sequence numbers.
type nack struct {
	bootID [8]byte
	ranges []seqRange
}

func (msg *nack) append(b []byte, node conntable.NodeID) []byte {
	b = append(appendHeader(b, typeNACK, node), msg.bootID[:]...)
	n := min(len(msg.ranges), maxNACKRanges)
	b = append(b, 0, byte(n), 0, 0)
	for _, r := range msg.ranges[:n] {
		b = binary.BigEndian.AppendUint64(b, r.from)
		b = binary.BigEndian.AppendUint32(b, uint32(min(r.to-r.from+1, 1<<32-1)))
	}
	return b
}

// parse reads the body of a NACK into msg. It reuses the memory of msg.ranges.
func (msg *nack) parse(c *reader) error {
	copy(msg.bootID[:], c.Bytes(8))
	n := int(c.Uint16())
	c.Uint16()
	msg.ranges = msg.ranges[:0]
	if c.Failed() || n == 0 || n > maxNACKRanges {
		return errMalformed
	}
	for range n {
		from, many := c.Uint64(), c.Uint32()
		if c.Failed() || from == 0 || many == 0 || from > conntable.MaxClock {
			return errMalformed
		}
		msg.ranges = append(msg.ranges, seqRange{from, from + uint64(many) - 1})
	}
	return nil
}
