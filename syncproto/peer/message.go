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

	typeRecords   = 1
	typeHeartbeat = 2
	typeMissing   = 3
	typeAsk       = 5
	typeReceipt   = 6
	typePull      = 16
	typeBegin     = 17
	typeBulk      = 18
	typeEnd       = 19
	typeRepair    = 20
	typeMark      = 21

	headSize = 8

	// Where a message of records has its age, and in what unit.
	ageOffset = 2
	ageUnit   = 16 * time.Millisecond

	// MaxName is the longest name of a node, in bytes.
	MaxName = 64
	// maxRanges bounds the ranges in one NACK.
	maxRanges = 64
)

const (
	flagSynced = 1 << iota
	flagAnswer
	flagAnnounces // see Config.TellsFound
)

var (
	errVersion   = errors.New("another version of the protocol")
	errMalformed = errors.New("malformed message")
)

// A head is the common header of all messages.
type head struct {
	version uint8
	typ     uint8
	age     uint16 // only in records
	node    conntable.NodeID
}

// versionOf returns the version in which a type of message got its present layout.
// A message carries that version, the lowest that can read it.
func versionOf(typ uint8) uint8 {
	switch typ {
	case typeRecords, typePull, typeBulk, typeRepair:
		return 2
	}
	return 1
}

// appendHead begins a message, with an age of zero.
func appendHead(b []byte, typ uint8, node conntable.NodeID) []byte {
	return binary.BigEndian.AppendUint32(append(b, versionOf(typ), typ, 0, 0), uint32(node))
}

// parse reads a message's head, and returns a cursor behind it.
func (h *head) parse(b []byte) (c cursor, err error) {
	c.Reader = bytereader.New(b)
	*h = head{c.Uint8(), c.Uint8(), c.Uint16(), conntable.NodeID(c.Uint32())}
	switch {
	case c.Failed() || h.node == 0:
		return c, errMalformed
	case h.version < versionOf(h.typ) || h.version > protocolVersion:
		return c, errVersion
	}
	return c, nil
}

// recordsHead is the header of a message of records.
type recordsHead struct {
	sequence uint64
	clock    uint64
	age      time.Duration // since it was first sent
}

func (h *recordsHead) append(b []byte, node conntable.NodeID) []byte {
	start := len(b)
	b = binary.BigEndian.AppendUint64(appendHead(b, typeRecords, node), h.clock)
	b = binary.AppendUvarint(b, h.sequence)
	setAge(b[start:], h.age)
	return b
}

func (h *recordsHead) parse(m *head, c *cursor) error {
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

type heartbeat struct {
	incarnation uint64
	highest     uint64
	lowest      uint64
	clock       uint64
	horizon     uint64
	digest      uint64
	connections uint32
	flags       uint16
	port        uint16
	name        string

	version uint8  // the highest that the sender understands
	streams uint8  // streams that it is serving
	rate    uint32 // records that it announced in the last second
	ask     uint64 // a question for all, 0 if there is none
	answers []answer
	paths   []path
}

// A path is a node's report on the datagrams that it receives from one peer.
type path struct {
	node  conntable.NodeID
	size  uint16 // of the largest datagram that came lately
	alone bool   // multicast does not arrive: send unicast too
}

const pathAlone = 1 << 0

// An answer says that its sender's heartbeat was made after node asked.
type answer struct {
	node conntable.NodeID
	ask  uint64
}

// maxAnswers bounds the answers in one heartbeat. The rest go into the next.
const maxAnswers = 32

func (h *heartbeat) append(b []byte, node conntable.NodeID) []byte {
	b = appendHead(b, typeHeartbeat, node)
	for _, v := range [...]uint64{h.incarnation, h.highest, h.lowest, h.clock, h.horizon, h.digest} {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	b = binary.BigEndian.AppendUint32(b, h.connections)
	b = binary.BigEndian.AppendUint16(b, h.flags)
	b = binary.BigEndian.AppendUint16(b, h.port)
	b = append(append(b, byte(len(h.name))), h.name...)
	b = append(b, h.version, h.streams, byte(len(h.answers)), byte(len(h.paths)))
	b = binary.BigEndian.AppendUint32(b, h.rate)
	b = binary.BigEndian.AppendUint64(b, h.ask)
	for _, a := range h.answers {
		b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(b, uint32(a.node)), a.ask)
	}
	for _, p := range h.paths {
		b = binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint32(b, uint32(p.node)), p.size)
		b = append(b, boolByte(p.alone)*pathAlone, 0)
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
func (h *heartbeat) parse(c *cursor) (name []byte, err error) {
	*h = heartbeat{
		answers: h.answers[:0], paths: h.paths[:0],
		incarnation: c.Uint64(), highest: c.Uint64(), lowest: c.Uint64(), clock: c.Uint64(), horizon: c.Uint64(), digest: c.Uint64(),
		connections: c.Uint32(), flags: c.Uint16(), port: c.Uint16(),
	}
	name = parseName(c)
	if c.Failed() || h.clock > conntable.MaxClock || h.incarnation > conntable.MaxClock || h.port == 0 ||
		h.highest > conntable.MaxClock || h.lowest > h.highest+1 {
		return nil, errMalformed
	}
	if h.parseTail(c); c.Failed() {
		return nil, errMalformed
	}
	return name, nil
}

// parseTail reads the fields after the name.
func (h *heartbeat) parseTail(c *cursor) {
	h.version, h.streams = c.Uint8(), c.Uint8()
	answers, paths := int(c.Uint8()), int(c.Uint8())
	h.rate, h.ask = c.Uint32(), c.Uint64()
	if answers > maxAnswers || paths > maxPeers {
		c.Fail()
	}
	for range answers {
		if a := (answer{conntable.NodeID(c.Uint32()), c.Uint64()}); !c.Failed() {
			h.answers = append(h.answers, a)
		}
	}
	for range paths {
		p := path{node: conntable.NodeID(c.Uint32()), size: c.Uint16(), alone: c.Uint8()&pathAlone != 0}
		if c.Uint8(); !c.Failed() {
			h.paths = append(h.paths, p)
		}
	}
}

// parseName reads a name: 1 to MaxName printable ASCII bytes, since it goes
// to logs and terminals.
func parseName(c *cursor) []byte {
	name := c.Prefixed()
	c.Require(len(name) > 0 && len(name) <= MaxName)
	for _, ch := range name {
		c.Require(ch > ' ' && ch <= '~')
	}
	return name
}

// A missing is a NACK: it requests ranges of datagrams again.
type missing struct {
	boot   [8]byte
	ranges []span
}

func (m *missing) append(b []byte, node conntable.NodeID) []byte {
	b = append(appendHead(b, typeMissing, node), m.boot[:]...)
	n := min(len(m.ranges), maxRanges)
	b = append(b, 0, byte(n), 0, 0)
	for _, r := range m.ranges[:n] {
		b = binary.BigEndian.AppendUint64(b, r.from)
		b = binary.BigEndian.AppendUint32(b, uint32(min(r.to-r.from+1, 1<<32-1)))
	}
	return b
}

// parse reads the message; ranges reuse m's.
func (m *missing) parse(c *cursor) error {
	copy(m.boot[:], c.Bytes(8))
	n := int(c.Uint16())
	c.Uint16()
	m.ranges = m.ranges[:0]
	if c.Failed() || n == 0 || n > maxRanges {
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
