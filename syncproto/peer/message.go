package peer

import (
	"encoding/binary"
	"errors"
	"math"
	"time"

	"saru/conntable"
	"saru/internal/bytereader"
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
	typePull           = 16
	typeBegin          = 17
	typeBulk           = 18
	typeEnd            = 19
	typeRepair         = 20
	typeMark           = 21

	headerSize = 8

	// A message of records has its age at ageOffset, in units of ageUnit.
	ageOffset = 2
	ageUnit   = 16 * time.Millisecond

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
	// flagAnnouncesFound marks a sender that announces its found entries (Config.TellsFound).
	flagAnnouncesFound
)

var (
	errVersion   = errors.New("another version of the protocol")
	errMalformed = errors.New("malformed message")
)

// A header is the common beginning of all messages.
type header struct {
	version uint8
	typ     uint8
	// age is used only in messages of records.
	age  uint16
	node conntable.NodeID
}

// layoutVersionOf returns the version in which a type of message got its present layout.
// A message carries that version, the lowest that can read it.
func layoutVersionOf(typ uint8) uint8 {
	switch typ {
	case typeRecords, typePull, typeBulk, typeRepair:
		return 2
	}
	return 1
}

// appendHeader begins a message, with an age of zero.
func appendHeader(b []byte, typ uint8, node conntable.NodeID) []byte {
	return binary.BigEndian.AppendUint32(append(b, layoutVersionOf(typ), typ, 0, 0), uint32(node))
}

// parse reads a message's head, and returns a cursor behind it.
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
	setAge(b[start:], h.age)
	return b
}

func (h *recordsHeader) parse(m *header, c *reader) error {
	h.clock, h.sequence, h.age = c.Uint64(), c.Uvarint(conntable.MaxClock), time.Duration(m.age)*ageUnit
	if c.Failed() || h.sequence == 0 || h.clock > conntable.MaxClock {
		return errMalformed
	}
	return nil
}

// setAge writes the age, rounded up, into an encoded message of records. The field
// saturates, but peers never request a message that old.
func setAge(message []byte, age time.Duration) {
	binary.BigEndian.PutUint16(message[ageOffset:], uint16(min((age+ageUnit-1)/ageUnit, math.MaxUint16)))
}

// A heartbeat states a node's sequence numbers, clock and digest (docs/formats.md, section 3).
type heartbeat struct {
	incarnation uint64
	highestSeq  uint64
	lowestSeq   uint64
	clock       uint64
	horizon     uint64
	digest      uint64
	connections uint32
	flags       uint16
	port        uint16
	name        string

	// version is the highest protocol version that the sender understands.
	version uint8
	// streams is the number of streams that the sender is serving.
	streams uint8
	// rate is the number of records that the sender announced in the last second.
	rate uint32
	// question is the ID of a question to all peers, or 0. A peer echoes it once it has all
	// datagrams up to highestSeq.
	question uint64
	answers  []answer
	paths    []pathReport
}

// A pathReport is a node's report on the datagrams that it receives from one peer.
type pathReport struct {
	node conntable.NodeID
	// size is that of the largest datagram that arrived recently.
	size uint16
	// needsUnicast is set if the peer's multicast does not arrive.
	needsUnicast bool
}

const pathFlagUnicast = 1 << 0

// An answer echoes a node's question. It shows that the heartbeat was made after the node
// asked.
type answer struct {
	node     conntable.NodeID
	question uint64
}

// maxAnswers bounds the answers in one heartbeat. The rest go into the next.
const maxAnswers = 32

func (h *heartbeat) append(b []byte, node conntable.NodeID) []byte {
	b = appendHeader(b, typeHeartbeat, node)
	for _, v := range [...]uint64{h.incarnation, h.highestSeq, h.lowestSeq, h.clock, h.horizon, h.digest} {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	b = binary.BigEndian.AppendUint32(b, h.connections)
	b = binary.BigEndian.AppendUint16(b, h.flags)
	b = binary.BigEndian.AppendUint16(b, h.port)
	b = append(append(b, byte(len(h.name))), h.name...)
	b = append(b, h.version, h.streams, byte(len(h.answers)), byte(len(h.paths)))
	b = binary.BigEndian.AppendUint32(b, h.rate)
	b = binary.BigEndian.AppendUint64(b, h.question)
	for _, a := range h.answers {
		b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(b, uint32(a.node)), a.question)
	}
	for _, p := range h.paths {
		b = binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint32(b, uint32(p.node)), p.size)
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
		answers: h.answers[:0], paths: h.paths[:0],
		incarnation: c.Uint64(), highestSeq: c.Uint64(), lowestSeq: c.Uint64(), clock: c.Uint64(), horizon: c.Uint64(), digest: c.Uint64(),
		connections: c.Uint32(), flags: c.Uint16(), port: c.Uint16(),
	}
	name = parseName(c)
	if c.Failed() || h.clock > conntable.MaxClock || h.incarnation > conntable.MaxClock || h.port == 0 ||
		h.highestSeq > conntable.MaxClock || h.lowestSeq > h.highestSeq+1 {
		return nil, errMalformed
	}
	if h.parseTail(c); c.Failed() {
		return nil, errMalformed
	}
	return name, nil
}

// parseTail reads the fields after the name.
func (h *heartbeat) parseTail(c *reader) {
	h.version, h.streams = c.Uint8(), c.Uint8()
	answers, paths := int(c.Uint8()), int(c.Uint8())
	h.rate, h.question = c.Uint32(), c.Uint64()
	if answers > maxAnswers || paths > maxPeers {
		c.Fail()
	}
	for range answers {
		if a := (answer{conntable.NodeID(c.Uint32()), c.Uint64()}); !c.Failed() {
			h.answers = append(h.answers, a)
		}
	}
	for range paths {
		p := pathReport{node: conntable.NodeID(c.Uint32()), size: c.Uint16(), needsUnicast: c.Uint8()&pathFlagUnicast != 0}
		if c.Uint8(); !c.Failed() {
			h.paths = append(h.paths, p)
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

// A nack requests ranges of datagrams again.
type nack struct {
	boot   [8]byte
	ranges []span
}

func (m *nack) append(b []byte, node conntable.NodeID) []byte {
	b = append(appendHeader(b, typeNACK, node), m.boot[:]...)
	n := min(len(m.ranges), maxNACKRanges)
	b = append(b, 0, byte(n), 0, 0)
	for _, r := range m.ranges[:n] {
		b = binary.BigEndian.AppendUint64(b, r.from)
		b = binary.BigEndian.AppendUint32(b, uint32(min(r.to-r.from+1, 1<<32-1)))
	}
	return b
}

// parse reads the message; ranges reuse m's.
func (m *nack) parse(c *reader) error {
	copy(m.boot[:], c.Bytes(8))
	n := int(c.Uint16())
	c.Uint16()
	m.ranges = m.ranges[:0]
	if c.Failed() || n == 0 || n > maxNACKRanges {
		return errMalformed
	}
	for range n {
		from, many := c.Uint64(), c.Uint32()
		if c.Failed() || from == 0 || many == 0 || from > conntable.MaxClock {
			return errMalformed
		}
		m.ranges = append(m.ranges, span{from, from + uint64(many) - 1})
	}
	return nil
}
