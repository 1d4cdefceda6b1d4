package claim

import (
	"time"

	"saru/partition"
)

// RememberedRounds is how many sent heartbeats a Holder remembers.
const RememberedRounds = 64

// A Holder is one director's record of its claims, its lease and its kernel's table. table.go has the
// methods for the table.
type Holder struct {
	buckets int
	// longestLease is the configured lease. A heartbeat may ask for a shorter one.
	longestLease time.Duration
	table        table

	rounds [RememberedRounds]Round
	// lastSeq is the number of the newest heartbeat.
	lastSeq uint64
	// firstValidSeq is the number of the oldest heartbeat whose grants may still be used (rule H4).
	firstValidSeq uint64
	// lastUnclaimedIn has, for each bucket, the number of the newest heartbeat that did not claim it.
	lastUnclaimedIn [partition.MaxBuckets]uint64
	// granted is the last result of CollectGrants, until Apply has used it.
	granted partition.Set

	lease Lease
	// heldSince is when the director went from holding no bucket to holding some.
	heldSince time.Duration
}

// A Lease is the last renewal of the kernel's lease.
type Lease struct {
	// Seq is the number of the heartbeat that renewed the lease, or 0.
	Seq uint64
	// StartedAt is when that heartbeat was sent.
	StartedAt time.Duration
	Length    time.Duration
}

// NewHolder returns a Holder that starts at time now. The kernel's table must be closed (rule H1).
func NewHolder(now time.Duration, buckets int, lease time.Duration) *Holder {
	return &Holder{buckets: buckets, longestLease: lease, heldSince: now}
}

// Claimed returns the buckets that each heartbeat must claim as open, because voters free a bucket as soon
// as a heartbeat omits it (rule H4). If a close cannot be read back, that lasts until the lease has ended.
func (h *Holder) Claimed(now time.Duration) partition.Set {
	if h.table.isClosingAll && h.timeWithoutRenewal(now) > LeaseWait(h.longestLease) {
		return partition.Set{}
	}
	return h.table.open
}

// RecordHeartbeat records the next heartbeat, which the caller must arm in the kernel before it sends it
// (rule H2).
func (h *Holder) RecordHeartbeat(now time.Duration, hb *Heartbeat) *Round {
	h.lastSeq++
	for b := range h.buckets {
		if !hb.Open.Has(b) && !hb.Wanted.Has(b) {
			h.lastUnclaimedIn[b] = h.lastSeq
		}
	}
	r := h.Newest()
	*r = Round{heartbeat: *hb, seq: h.lastSeq, sentAt: now, acks: r.acks[:0]}
	return r
}

// LastSeq returns the number of the newest heartbeat, or 0.
func (h *Holder) LastSeq() uint64 { return h.lastSeq }

// Newest returns the newest heartbeat, which is empty before the first.
func (h *Holder) Newest() *Round { return &h.rounds[h.lastSeq%RememberedRounds] }

// Find returns the heartbeat with that number, or nil if it is not remembered.
func (h *Holder) Find(seq uint64) *Round {
	if r := &h.rounds[seq%RememberedRounds]; seq != 0 && r.seq == seq {
		return r
	}
	return nil
}

// LastUnclaimedIn returns the number of the newest heartbeat that did not claim the bucket b.
func (h *Holder) LastUnclaimedIn(b int) uint64 { return h.lastUnclaimedIn[b] }

// ClaimedSince returns those of the buckets that no heartbeat after r has left out. The answers to r say
// nothing about the others, which the voters may have promised to another director since (rule H3).
func (h *Holder) ClaimedSince(r *Round, buckets partition.Set) partition.Set {
	for b := range buckets.All() {
		if h.lastUnclaimedIn[b] > r.seq {
			buckets.Remove(b)
		}
	}
	return buckets
}

// RoundsInTime returns the heartbeats whose acks still count, newest first.
func (h *Holder) RoundsInTime(now time.Duration) func(yield func(*Round) bool) {
	return func(yield func(*Round) bool) {
		for seq := h.lastSeq; ; seq-- {
			if r := h.Find(seq); r == nil || !r.IsInTime(now) || !yield(r) {
				return
			}
		}
	}
}

// VoidGrants makes the acks of all heartbeats so far worthless.
func (h *Holder) VoidGrants() {
	h.firstValidSeq = h.lastSeq + 1
	h.granted = partition.Set{}
}

// IsVoid reports whether a close has made the acks of r worthless.
func (h *Holder) IsVoid(r *Round) bool { return r.seq < h.firstValidSeq }

// CollectGrants returns the closed buckets that the next Apply may open. The quorum has granted them for the
// heartbeat that last renewed the lease or for a newer one, and they have been claimed ever since (rule H3).
func (h *Holder) CollectGrants(now time.Duration, q Quorum) partition.Set {
	h.granted = partition.Set{}
	if h.table.isClosingAll || h.table.isUnknown {
		return h.granted
	}
	for r := range h.RoundsInTime(now) {
		if r.seq < h.lease.Seq || h.IsVoid(r) {
			break
		}
		if !r.WantsBuckets() {
			continue
		}
		if result, ok := q.Count(r); ok {
			h.granted = h.granted.Union(h.ClaimedSince(r, result.Gain).Minus(h.table.open))
		}
	}
	return h.granted
}

// Renew returns the newest heartbeat whose grants cover all buckets that may be open, or nil. The caller
// must then confirm it in the kernel (rule H3).
func (h *Holder) Renew(now time.Duration, q Quorum) *Round {
	if !h.HoldsBuckets() || h.table.isUnknown || h.table.isClosingAll || h.MayHaveLostLease(now) {
		return nil
	}
	for r := range h.RoundsInTime(now) {
		if r.seq <= h.lease.Seq || h.IsVoid(r) {
			break
		}
		result, ok := q.Count(r)
		if ok && result.IsAnswered && result.Keep.Union(result.Gain).Contains(h.table.open) {
			h.lease = Lease{r.seq, r.sentAt, r.Lease()}
			return r
		}
	}
	return nil
}

// Lease returns the last renewal.
func (h *Holder) Lease() Lease { return h.lease }

// HeldSince returns when the director last went from holding no bucket to holding some.
func (h *Holder) HeldSince() time.Duration { return h.heldSince }

// MayHaveLostLease reports whether the director had a lease, and others may have its buckets by now. The
// caller must then close them all (rule H7).
func (h *Holder) MayHaveLostLease(now time.Duration) bool {
	return h.lease.Seq != 0 && h.timeWithoutRenewal(now) > certainLease(h.longestLease)
}

func (h *Holder) timeWithoutRenewal(now time.Duration) time.Duration {
	return now - max(h.lease.StartedAt, h.heldSince)
}
