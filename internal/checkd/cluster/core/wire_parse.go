package core

import (
	"errors"
	"time"

	"saru/internal/bytereader"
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
	r := reader{bytereader.New(datagram)}
	r.Bytes(1)
	m.Header = Header{Stamp{r.Uint64(), r.duration()}, Stamp{r.Uint64(), r.duration()}}
	r.Require(m.Sent.Run != 0 && len(datagram) <= MaxDatagram)
	for r.Len() > 0 && !r.Failed() {
		itemType := r.Uint8()
		body := reader{bytereader.New(r.Bytes(int(r.Uint16())))}
		m.parseItem(itemType, &body)
		r.Require(!body.Failed())
	}
	if r.Failed() {
		return errMalformed
	}
	return nil
}

func (m *Message) parseItem(itemType uint8, r *reader) {
	switch itemType {
	case typeHeartbeat:
		flags := r.Uint8()
		h := Heartbeat{Settled: flags&1 != 0, Blind: flags&2 != 0, ChecksAll: flags&4 != 0, Config: r.Uint64(), Next: r.Uint64()}
		r.sums(h.Sums[:])
		h.Name = r.text()
		m.Heartbeats = append(m.Heartbeats, h)
	case typeRecord:
		record := RecordItem{Key{r.Uint8(), r.id()}, r.Uint8(), r.Uint64(), r.duration(), r.text()}
		r.Require(record.Serial <= maxSerial)
		m.Records = append(m.Records, record)
	case typeQuestion:
		m.Questions = append(m.Questions, r.ballot())
	case typeAnswer:
		m.Answers = append(m.Answers, r.ballot())
	case typePull:
		p := Pull{Page: r.Uint8()}
		r.Require(p.Page < pageCount)
		r.sums(p.Sums[:])
		m.Pulls = append(m.Pulls, p)
	case typeCountRequest:
		m.CountRequests = append(m.CountRequests, CountRequestItem{r.Uint32(), r.text()})
	case typeCount:
		m.Counts = append(m.Counts, CountItem{r.Uint32(), r.Uint32(), r.Uint8()&1 != 0})
	}
}

// A reader adds the field types of this protocol to a bytereader.Reader.
type reader struct{ bytereader.Reader }

func (r *reader) duration() time.Duration {
	ms := r.Uint64()
	r.Require(ms <= uint64(maxDuration.Milliseconds()))
	return time.Duration(ms) * time.Millisecond
}

func (r *reader) id() (id [16]byte) {
	copy(id[:], r.Bytes(16))
	return id
}

func (r *reader) text() string { return string(r.LengthPrefixedBytes()) }

func (r *reader) ballot() Ballot {
	id, round, flags := r.id(), r.Uint32(), r.Uint8()
	return Ballot{id, round, flags&1 != 0, flags&2 != 0}
}

func (r *reader) sums(into []uint32) {
	for i := range into {
		into[i] = r.Uint32()
	}
}
