package peer

import "time"

// ringSize is the number of datagrams kept for retransmission, including the one
// being built. It is a power of two. At 1,432 bytes each they take 5.9 MB. With 100
// records each they cover more than a second at 300,000 records a second.
const ringSize = 4096

// A ring keeps the plaintext of the most recent datagrams of records.
type ring struct {
	highest uint64
	gone    uint64 // sequence numbers up to this one must not be resent
	slots   [ringSize]kept
}

type kept struct {
	message []byte
	sent    time.Time
	again   time.Time // when it was last sent again to one peer
	toAll   time.Time // when it was sent again to all; once
}

// slot returns the buffer for the next sequence number's message; store puts
// it back.
func (r *ring) slot() []byte { return r.slots[(r.highest+1)%ringSize].message[:0] }

func (r *ring) store(message []byte, now time.Time) {
	r.highest++
	r.slots[r.highest%ringSize] = kept{message: message, sent: now}
}

// lowest returns the lowest sequence number still kept. One slot is reserved for
// the message being built, even if that is never sent.
func (r *ring) lowest() uint64 {
	const keeps = ringSize - 1
	if r.highest < keeps {
		return r.gone + 1
	}
	return max(r.gone, r.highest-keeps) + 1
}

// forget discards all kept datagrams.
func (r *ring) forget() { r.gone = r.highest }

func (r *ring) get(seq uint64) (kept, bool) {
	if seq < r.lowest() || seq > r.highest {
		return kept{}, false
	}
	return r.slots[seq%ringSize], true
}

// A whom names the recipients of a retransmission.
type whom uint8

const (
	toNobody whom = iota // just resent to all, or no longer kept
	toAsker
	toAll
)

// whom chooses the recipients of a requested datagram. If the sender or the switch
// lost it, all peers ask at once. The first request is answered by unicast, and the
// second by multicast if there is a group. A peer that misses the multicast asks
// again, and gets unicast.
func (r *ring) whom(seq uint64, now time.Time, group bool) whom {
	k := &r.slots[seq%ringSize]
	switch {
	case now.Sub(k.toAll) < resendTogether:
		return toNobody
	case group && k.toAll.IsZero() && now.Sub(k.again) < resendTogether:
		k.toAll = now
		return toAll
	}
	k.again = now
	return toAsker
}
