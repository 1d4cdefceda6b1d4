package core

import (
	"errors"
	"time"

	"saru/health"
	"saru/internal/base/bytereader"
)

// The errors of Parse.
var (
	errUnknownVersion = errors.New("unknown protocol version")
	errMalformed      = errors.New("malformed datagram")
)

const maxWireDuration = 100 * 365 * 24 * time.Hour

// A Message is a parsed datagram.
type Message struct {
	Header
	Heartbeats         []Heartbeat
	Records            []RecordItem
	Questions, Answers []Ballot
	Pulls              []PullRequest
	CountRequests      []ConnCountRequestItem
	ConnCounts         []ConnCountItem
	LeavingServers     []LeavingServerItem
}

// Parse replaces m with the content of a datagram. It reuses m's slices.
func (m *Message) Parse(datagram []byte) error {
	*m = Message{Header{}, m.Heartbeats[:0], m.Records[:0], m.Questions[:0], m.Answers[:0], m.Pulls[:0], m.CountRequests[:0], m.ConnCounts[:0], m.LeavingServers[:0]}
	if len(datagram) > 0 && datagram[0] != ProtocolVersion {
		return errUnknownVersion
	}
	r := wireReader{bytereader.New(datagram)}
	r.Bytes(1)
	m.Header = Header{Stamp{r.Uint64(), r.readDuration()}, Stamp{r.Uint64(), r.readDuration()}}
	r.Require(m.Sent.Run != 0 && len(datagram) <= MaxDatagramSize)
	for r.Len() > 0 && !r.Failed() {
		itemType := r.Uint8()
		body := wireReader{bytereader.New(r.Bytes(int(r.Uint16())))}
		m.parseItem(itemType, &body)
		r.Require(!body.Failed())
	}
	if r.Failed() {
		return errMalformed
	}
	return nil
}

func (m *Message) parseItem(itemType uint8, r *wireReader) {
	switch itemType {
	case itemTypeHeartbeat:
		flags := r.Uint8()
		h := Heartbeat{
			Settled: flags&1 != 0, CannotReachServers: flags&2 != 0, RunsAllChecks: flags&4 != 0, LosesClients: flags&8 != 0, WasOftenBlind: flags&16 != 0,
			Config: r.Uint64(), PendingConfig: r.Uint64(),
		}
		r.readChecksums(h.Sums[:])
		h.Name = r.readText()
		m.Heartbeats = append(m.Heartbeats, h)
	case itemTypeRecord:
		record := RecordItem{Key{r.Uint8(), r.readID()}, r.Uint8(), r.Uint64(), r.readDuration(), r.readText()}
		r.Require(record.Serial <= maxRecordSerial)
		m.Records = append(m.Records, record)
	case itemTypePollQuestion:
		m.Questions = append(m.Questions, r.readBallot())
	case itemTypePollAnswer:
		m.Answers = append(m.Answers, r.readBallot())
	case itemTypePull:
		p := PullRequest{Page: r.Uint8()}
		r.Require(p.Page < storePageCount)
		r.readChecksums(p.Sums[:])
		m.Pulls = append(m.Pulls, p)
	case itemTypeConnCountRequest:
		m.CountRequests = append(m.CountRequests, ConnCountRequestItem{r.Uint32(), r.readText()})
	case itemTypeConnCount:
		m.ConnCounts = append(m.ConnCounts, ConnCountItem{r.Uint32(), r.Uint32(), r.Uint8()&1 != 0})
	case itemTypeLeavingServer:
		s := LeavingServerItem{Selector: r.readText(), Age: r.readDuration(), Forward: health.Forward(r.Uint8())}
		s.Tunnel = health.Tunnel{Type: r.readText(), Port: r.Uint16(), Checksum: r.readText()}
		m.LeavingServers = append(m.LeavingServers, s)
	}
}

// A wireReader adds the field types of this protocol to a bytereader.Reader.
type wireReader struct{ bytereader.Reader }

func (r *wireReader) readDuration() time.Duration {
	ms := r.Uint64()
	r.Require(ms <= uint64(maxWireDuration.Milliseconds()))
	return time.Duration(ms) * time.Millisecond
}

func (r *wireReader) readID() (id [16]byte) {
	copy(id[:], r.Bytes(16))
	return id
}

func (r *wireReader) readText() string { return string(r.LengthPrefixedBytes()) }

func (r *wireReader) readBallot() Ballot {
	id := r.readID()
	round := r.Uint32()
	flags := r.Uint8()
	return Ballot{id, round, flags&1 != 0, flags&2 != 0}
}

func (r *wireReader) readChecksums(into []uint32) {
	for i := range into {
		into[i] = r.Uint32()
	}
}
