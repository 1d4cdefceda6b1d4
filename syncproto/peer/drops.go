package peer

import (
	"errors"
	"sync/atomic"

	"saru/internal/seal"
)

// A Drop is a reason for discarding something that was received, or that was to be sent.
type Drop uint8

// The reasons for a drop.
const (
	// DropShort is a datagram that is too short to be sealed.
	DropShort Drop = iota
	// DropSeal is a datagram whose encrypted envelope has an unknown format version.
	DropSeal
	// DropKey is a datagram sealed with a key that this node does not have.
	DropKey
	// DropForged is a datagram that fails authentication.
	DropForged
	// DropReplay is a datagram that was opened before, or is older than the replay window.
	DropReplay
	// DropUnknown is a datagram from a sender not seen before, while too many new senders
	// appear.
	DropUnknown
	// DropOwn is a datagram that this node sent itself.
	DropOwn
	// DropNameClash is a message from a node with our name, or whose name has the same ID as a
	// peer's.
	DropNameClash
	// DropOldBoot is a message from a peer's earlier run, or one that is addressed to an
	// earlier run of this node.
	DropOldBoot
	// DropVersion is a message of another protocol version.
	DropVersion
	// DropType is a message of an unknown type.
	DropType
	// DropMalformed is a message with invalid fields.
	DropMalformed
	// DropBadRecords is a message whose records cannot be decoded.
	DropBadRecords
	// DropDuplicate is a datagram of records that was received before.
	DropDuplicate
	// DropLate is a record that had expired before it arrived, going by its version and
	// timeout.
	DropLate
	// DropTooManyPeers is a heartbeat of a new node while maxPeers are known.
	DropTooManyPeers
	// DropNotRetained is a NACK for datagrams that are no longer kept.
	DropNotRetained
	// DropFlood is a NACK that exceeds the rate limit for resending.
	DropFlood
	// DropUnencodable is a connection that the protocol cannot encode.
	DropUnencodable
	// DropSend is a send that the system refused.
	DropSend
	// DropStream is a stream that was refused or that broke.
	DropStream
	numDropReasons
)

var dropNames = [numDropReasons]string{
	"short", "seal_version", "unknown_key", "forged", "replayed", "too_many_unknown", "own", "name_clash", "old_boot", "version", "type",
	"malformed", "bad_records", "duplicate", "late", "too_many_peers", "no_longer_kept", "flood", "unsayable", "send", "stream",
}

func (d Drop) String() string { return dropNames[d] }

type dropCounters [numDropReasons]atomic.Uint64

func (d *dropCounters) count(why Drop) { d[why].Add(1) }

func dropForSealError(err error) Drop {
	switch {
	case errors.Is(err, seal.ErrTooShort):
		return DropShort
	case errors.Is(err, seal.ErrVersion):
		return DropSeal
	case errors.Is(err, seal.ErrUnknownKey):
		return DropKey
	case errors.Is(err, seal.ErrReplay):
		return DropReplay
	case errors.Is(err, seal.ErrTooManySenders):
		return DropUnknown
	case errors.Is(err, seal.ErrRestored):
		return DropOldBoot
	}
	return DropForged
}
