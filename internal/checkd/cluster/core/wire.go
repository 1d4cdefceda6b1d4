package core

import (
	"encoding/binary"
	"time"

	"saru/health"
)

// This file encodes the datagrams between the checkds of a cluster, and wire_parse.go parses
// them. docs/internals/formats.md, section 5, draws them.
//
//	datagram = header item*
//	item     = type:1 length:2 body
//
// A datagram parses whole or not at all. A newer version may add item types and append to
// bodies, and a receiver skips both.

// Sizes are in bytes.
const (
	ProtocolVersion = 1
	// MaxDatagramSize is the largest datagram before sealing.
	MaxDatagramSize = 1200
	// maxTextSize is the longest name or record value.
	maxTextSize = 255

	// The store has storePageCount pages of bucketsPerPage buckets.
	storePageCount = 32
	bucketsPerPage = 64

	// maxRecordSerial is the highest serial number that a record may have. It is far below the limit
	// of uint64, so adding to a received serial cannot overflow.
	maxRecordSerial = 1 << 62
)

const (
	itemTypeHeartbeat = 1 + iota
	itemTypeRecord
	itemTypePollQuestion
	itemTypePollAnswer
	itemTypePull
	itemTypeConnCountRequest
	itemTypeConnCount
	itemTypeLeavingServer
)

var bigEndian = binary.BigEndian

// A Stamp is a timestamp that needs no common clock: it names one run of a daemon, and the
// time since that run began.
type Stamp struct {
	// Run is random, and never 0.
	Run    uint64
	Uptime time.Duration
}

// A Header begins each datagram. It proves that the datagram is no replay, by echoing a recent
// timestamp of the receiver.
type Header struct {
	Sent Stamp
	// Echo is the latest stamp that the sender has received from the receiver. It is zero in a
	// hello.
	Echo Stamp
}

// Append appends the header to b.
func (h Header) Append(b []byte) []byte {
	b = append(b, ProtocolVersion)
	b = appendDuration(bigEndian.AppendUint64(b, h.Sent.Run), h.Sent.Uptime)
	return appendDuration(bigEndian.AppendUint64(b, h.Echo.Run), h.Echo.Uptime)
}

// A Heartbeat describes its sender.
type Heartbeat struct {
	// Settled is true once the sender has fetched its peers' records after its start.
	// CannotReachServers is true if the sender is blind, and misses so many servers that it has no vote.
	Settled, CannotReachServers bool
	// LosesClients is true if the sender is blind. Version 0.3.0 neither sets nor reads it.
	LosesClients bool
	// WasOftenBlind is true if the sender is not blind, but leaves its clients to any director that
	// is steadier. Version 0.3.0 neither sets nor reads it.
	WasOftenBlind bool
	// RunsAllChecks is true if the sender runs every check and answers a ConnCountRequestItem, unlike
	// version 0.2.0.
	RunsAllChecks bool
	// Config is the digest of the configuration in use. PendingConfig is the digest of one that waits
	// for a reload, or 0.
	Config, PendingConfig uint64
	// Sums has the checksum of each page of the sender's store.
	Sums [storePageCount]uint32
	Name string
}

// Append appends the item to b.
func (h *Heartbeat) Append(b []byte) []byte {
	b, body := beginItem(b, itemTypeHeartbeat)
	b = append(b, packFlags(h.Settled, h.CannotReachServers, h.RunsAllChecks, h.LosesClients, h.WasOftenBlind))
	b = bigEndian.AppendUint64(bigEndian.AppendUint64(b, h.Config), h.PendingConfig)
	return endItem(appendText(appendChecksums(b, h.Sums[:]), h.Name), body)
}

// A Key names a record.
type Key struct {
	Kind uint8
	ID   [16]byte
}

// A RecordItem is one version of a shared value, as a datagram carries it.
type RecordItem struct {
	Key
	// Standing is compared before Serial to decide which version of a record wins. It is lower
	// for a version that may be out of date; see precedenceStale.
	Standing uint8
	Serial   uint64
	Age      time.Duration
	Value    string
}

// Append appends the item to b.
func (r RecordItem) Append(b []byte) []byte {
	b, body := beginItem(b, itemTypeRecord)
	b = append(append(b, r.Kind), r.ID[:]...)
	b = bigEndian.AppendUint64(append(b, r.Standing), r.Serial)
	return endItem(appendText(appendDuration(b, r.Age), r.Value), body)
}

// A Ballot carries its sender's result of a check. Sent as a question, it asks for the
// receiver's result.
type Ballot struct {
	// Probe is the check's shared ID.
	Probe [16]byte
	// Round identifies the poll. An answer repeats the Round of its question.
	Round  uint32
	Passed bool
	// CannotRunCheck is true if the sender cannot run the check. Passed then means nothing.
	CannotRunCheck bool
}

// AppendQuestion appends the ballot to b as a question.
func (ballot Ballot) AppendQuestion(b []byte) []byte { return ballot.appendAs(b, itemTypePollQuestion) }

// AppendAnswer appends the ballot to b as an answer.
func (ballot Ballot) AppendAnswer(b []byte) []byte { return ballot.appendAs(b, itemTypePollAnswer) }

func (ballot Ballot) appendAs(b []byte, itemType byte) []byte {
	b, body := beginItem(b, itemType)
	b = bigEndian.AppendUint32(append(b, ballot.Probe[:]...), ballot.Round)
	return endItem(append(b, packFlags(ballot.Passed, ballot.CannotRunCheck)), body)
}

// A PullRequest asks a peer for the records that this director may lack. It carries the checksums of
// the buckets of one page of the store, and the peer sends each bucket whose checksum differs.
type PullRequest struct {
	Page uint8
	Sums [bucketsPerPage]uint32
}

// Append appends the item to b.
func (p *PullRequest) Append(b []byte) []byte {
	b, body := beginItem(b, itemTypePull)
	return endItem(appendChecksums(append(b, p.Page), p.Sums[:]), body)
}

// A ConnCountRequestItem asks how much some real servers are in use on the receiver.
type ConnCountRequestItem struct {
	Round    uint32
	Selector string
}

// Append appends the item to b.
func (r ConnCountRequestItem) Append(b []byte) []byte {
	b, body := beginItem(b, itemTypeConnCountRequest)
	return endItem(appendText(bigEndian.AppendUint32(b, r.Round), r.Selector), body)
}

// A ConnCountItem answers the ConnCountRequestItem with the same Round.
type ConnCountItem struct {
	Round, Connections uint32
	// HasWeight is true if one of the servers has a weight above 0.
	HasWeight bool
}

// Append appends the item to b.
func (i ConnCountItem) Append(b []byte) []byte {
	b, body := beginItem(b, itemTypeConnCount)
	return endItem(append(bigEndian.AppendUint32(bigEndian.AppendUint32(b, i.Round), i.Connections), packFlags(i.HasWeight)), body)
}

// A LeavingServerItem announces a leaving server that has connections on the sender. Version 0.3.0
// skips it.
type LeavingServerItem struct {
	// Selector names the service and the server.
	Selector string
	// Age is the time since the server began to leave.
	Age     time.Duration
	Forward health.Forward
	Tunnel  health.Tunnel
}

// Append appends the item to b.
func (i LeavingServerItem) Append(b []byte) []byte {
	b, body := beginItem(b, itemTypeLeavingServer)
	b = appendDuration(appendText(b, i.Selector), i.Age)
	b = appendText(append(b, byte(i.Forward)), i.Tunnel.Type)
	b = appendText(bigEndian.AppendUint16(b, i.Tunnel.Port), i.Tunnel.Checksum)
	return endItem(b, body)
}

// packFlags packs up to eight bits, the first into the lowest.
func packFlags(bits ...bool) (flags byte) {
	for i, set := range bits {
		if set {
			flags |= 1 << i
		}
	}
	return flags
}

func beginItem(b []byte, itemType byte) (_ []byte, body int) {
	return append(b, itemType, 0, 0), len(b) + 3
}

func endItem(b []byte, body int) []byte {
	bigEndian.PutUint16(b[body-2:], uint16(len(b)-body))
	return b
}

func appendDuration(b []byte, d time.Duration) []byte {
	return bigEndian.AppendUint64(b, uint64(min(max(d, 0), maxWireDuration).Milliseconds()))
}

func appendText(b []byte, s string) []byte {
	s = s[:min(len(s), maxTextSize)]
	return append(append(b, byte(len(s))), s...)
}

func appendChecksums(b []byte, sums []uint32) []byte {
	for _, sum := range sums {
		b = bigEndian.AppendUint32(b, sum)
	}
	return b
}
