package core

import (
	"errors"
	"time"
)

// The errors of Parse.
var (
	errVersion   = errors.New("unknown protocol version")
	errMalformed = errors.New("malformed datagram")
)

const maxDuration = 100 * 365 * 24 * time.Hour

// A Message is a parsed datagram.
type Message struct {
	Header
	Heartbeats         []Heartbeat
	Records            []RecordItem
	Questions, Answers []Ballot
	Pulls              []Pull
	CountRequests      []CountRequestItem
	Counts             []CountItem
}

// Parse replaces m with the content of a datagram. It reuses m's slices.
func (m *Message) Parse(datagram []byte) error {
	*m = Message{Header{}, m.Heartbeats[:0], m.Records[:0], m.Questions[:0], m.Answers[:0], m.Pulls[:0], m.CountRequests[:0], m.Counts[:0]}
	if len(datagram) > 0 && datagram[0] != ProtocolVersion {
		return errVersion
	}
	r := reader{rest: datagram}
	r.take(1)
	m.Header = Header{Stamp{r.uint(8), r.duration()}, Stamp{r.uint(8), r.duration()}}
	r.require(m.Sent.Run != 0 && len(datagram) <= MaxDatagram)
	for len(r.rest) > 0 && !r.bad {
		itemType := r.uint(1)
		body := reader{rest: r.take(r.uint(2))}
		m.parseItem(itemType, &body)
		r.require(!body.bad)
	}
	if r.bad {
		return errMalformed
	}
	return nil
}

func (m *Message) parseItem(itemType uint64, r *reader) {
	switch itemType {
	case typeHeartbeat:
		flags := r.uint(1)
		h := Heartbeat{Settled: flags&1 != 0, Blind: flags&2 != 0, ChecksAll: flags&4 != 0, Config: r.uint(8), Next: r.uint(8)}
		r.sums(h.Sums[:])
		h.Name = r.text()
		m.Heartbeats = append(m.Heartbeats, h)
	case typeRecord:
		record := RecordItem{Key{uint8(r.uint(1)), r.id()}, uint8(r.uint(1)), r.uint(8), r.duration(), r.text()}
		r.require(record.Serial <= maxSerial)
		m.Records = append(m.Records, record)
	case typeQuestion:
		m.Questions = append(m.Questions, r.ballot())
	case typeAnswer:
		m.Answers = append(m.Answers, r.ballot())
	case typePull:
		p := Pull{Page: uint8(r.uint(1))}
		r.require(p.Page < pageCount)
		r.sums(p.Sums[:])
		m.Pulls = append(m.Pulls, p)
	case typeCountRequest:
		m.CountRequests = append(m.CountRequests, CountRequestItem{uint32(r.uint(4)), r.text()})
	case typeCount:
		m.Counts = append(m.Counts, CountItem{uint32(r.uint(4)), uint32(r.uint(4)), r.uint(1)&1 != 0})
	}
}

// A reader remembers its first error, and returns zeros from then on.
type reader struct {
	rest []byte
	bad  bool
}

func (r *reader) require(ok bool) { r.bad = r.bad || !ok }

func (r *reader) take(n uint64) (b []byte) {
	if r.require(n <= uint64(len(r.rest))); !r.bad {
		b, r.rest = r.rest[:n], r.rest[n:]
	}
	return b
}

func (r *reader) uint(size uint64) (n uint64) {
	for _, b := range r.take(size) {
		n = n<<8 | uint64(b)
	}
	return n
}

func (r *reader) duration() time.Duration {
	ms := r.uint(8)
	r.require(ms <= uint64(maxDuration.Milliseconds()))
	return time.Duration(ms) * time.Millisecond
}

func (r *reader) id() (id [16]byte) {
	copy(id[:], r.take(16))
	return id
}

func (r *reader) text() string { return string(r.take(r.uint(1))) }

func (r *reader) ballot() Ballot {
	id, round, flags := r.id(), r.uint(4), r.uint(1)
	return Ballot{id, uint32(round), flags&1 != 0, flags&2 != 0}
}

func (r *reader) sums(into []uint32) {
	for i := range into {
		into[i] = uint32(r.uint(4))
	}
}
