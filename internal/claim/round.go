package claim

import (
	"time"

	"saru/partition"
)

// A Heartbeat is what a Holder must know of a heartbeat that is about to be sent.
type Heartbeat struct {
	// Open must have all buckets of [Holder.Claimed].
	Open, Wanted partition.Set
	// Lease is the length of the kernel's lease if the heartbeat renews it.
	Lease time.Duration
	// Window is for how long acks count. The kernel adds the rest of the lease to a renewal, so the
	// lease ends in time however late within the window that is (rule H2).
	Window time.Duration
	// HasOwnVote is set if this node's own ledger has granted the claims, and counts as a voter.
	HasOwnVote bool
}

// An Ack is one voter's answer to a heartbeat.
type Ack struct {
	From             uint64
	Granted, Refused partition.Set
	// DivisionConsent is kept for the caller.
	DivisionConsent uint8
}

// A Round is a heartbeat that was sent, with the acks so far.
type Round struct {
	heartbeat  Heartbeat
	seq        uint64
	sentAt     time.Duration
	acks       []Ack
	hasRefusal bool
}

// Seq returns the heartbeat's number. The first has the number 1.
func (r *Round) Seq() uint64 { return r.seq }

// SentAt returns when the heartbeat was sent.
func (r *Round) SentAt() time.Duration { return r.sentAt }

// Lease returns Heartbeat.Lease.
func (r *Round) Lease() time.Duration { return r.heartbeat.Lease }

// Open returns the claimed buckets that were open.
func (r *Round) Open() partition.Set { return r.heartbeat.Open }

// Wanted returns the other claimed buckets.
func (r *Round) Wanted() partition.Set { return r.heartbeat.Wanted }

// WantsBuckets reports whether Wanted has any.
func (r *Round) WantsBuckets() bool { return !r.heartbeat.Wanted.Empty() }

// Claims returns all claimed buckets.
func (r *Round) Claims() partition.Set { return r.heartbeat.Open.Union(r.heartbeat.Wanted) }

// IsInTime reports whether acks still count.
func (r *Round) IsInTime(now time.Duration) bool { return now-r.sentAt < r.heartbeat.Window }

// Acks returns the acks, which the caller must not change.
func (r *Round) Acks() []Ack { return r.acks }

// HasRefusal reports whether any ack has refused a bucket.
func (r *Round) HasRefusal() bool { return r.hasRefusal }

// IsAckedBy reports whether a node has answered.
func (r *Round) IsAckedBy(node uint64) bool {
	for i := range r.acks {
		if r.acks[i].From == node {
			return true
		}
	}
	return false
}

// AddAck records the first answer of a voter. It ignores any further one.
func (r *Round) AddAck(a *Ack) {
	if r.IsAckedBy(a.From) {
		return
	}
	r.acks = append(r.acks, *a)
	r.hasRefusal = r.hasRefusal || !a.Refused.Empty()
}
