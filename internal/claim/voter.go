package claim

import (
	"time"

	"saru/partition"
)

// A Claimant is one run of a director's daemon.
type Claimant struct {
	Node        uint64
	Incarnation uint64
	// Host identifies the machine and its network namespace. A new run on the same host has closed the
	// earlier run's buckets (rule H1).
	Host uint64
}

// A promise reserves a bucket for one holder, until a deadline.
type promise struct {
	holder    Claimant
	expiresAt time.Duration
}

// A Voter is one node's ledger of promises. It stores nothing across a restart.
type Voter struct {
	buckets         int
	promiseByBucket [partition.MaxBuckets]promise
	startedAt       time.Duration
	// longestWait is LeaseWait of the longest lease that the voter has heard of.
	longestWait time.Duration
	// renewsAfter is how long after its start the voter may grant the buckets that are open already.
	renewsAfter time.Duration
	// isInMajority is set under quorum majority, where a holder needs grants to keep its buckets.
	isInMajority bool
}

// A VoterConfig holds what a Voter must know at its start.
type VoterConfig struct {
	Buckets int
	// Lease is this node's lease, and Window the time within which acks count for its heartbeats.
	Lease, Window time.Duration
	// IsInMajority is set under quorum majority.
	IsInMajority bool
}

// NewVoter returns a Voter that starts at time now.
func NewVoter(now time.Duration, cfg VoterConfig) *Voter {
	v := &Voter{buckets: cfg.Buckets, startedAt: now, renewsAfter: cfg.Window, isInMajority: cfg.IsInMajority}
	v.NoteLease(cfg.Lease)
	return v
}

// NoteLease records that some node has a lease of this length.
func (v *Voter) NoteLease(lease time.Duration) {
	v.longestWait = max(v.longestWait, LeaseWait(lease))
	// Every release counts acks within a third of its lease.
	v.renewsAfter = max(v.renewsAfter, v.longestWait/3)
}

// MayOwePromises reports whether promises of an earlier run may still bind this voter (rule V3).
func (v *Voter) MayOwePromises(now time.Duration) bool { return now-v.startedAt <= v.longestWait }

// A Request holds the claims of one heartbeat, which must be its sender's newest (rule V2).
type Request struct {
	From         Claimant
	Open, Wanted partition.Set
	Lease        time.Duration
	// IsBarred is set if the sender must get no promise, because it divides the packets differently.
	IsBarred bool
}

// Answer votes on a peer's claims. The caller must read the clock after it has read the heartbeat,
// because the promises count from now (rule V2).
//
// A voter that may owe promises refuses nothing, and grants no further bucket (rule V3). It does renew
// the open ones once the grants of its earlier run can no longer count. If those have given another
// director a majority, the sender's lease had ended by then, and [Holder.Renew] renews nothing.
func (v *Voter) Answer(now time.Duration, r *Request) (granted, refused partition.Set) {
	if !v.MayOwePromises(now) {
		claims := r.Open.Union(r.Wanted)
		granted = v.promise(now, r, claims)
		return granted, claims.Minus(granted)
	}
	granted = v.promise(now, r, r.Open)
	if !v.isInMajority || now-v.startedAt <= v.renewsAfter {
		return partition.Set{}, refused
	}
	return granted, refused
}

// AnswerSelf enters this node's own claims into the ledger, and returns those that no other director
// was promised. That is no vote while the voter may owe promises.
func (v *Voter) AnswerSelf(now time.Duration, r *Request) (granted partition.Set) {
	return v.promise(now, r, r.Open.Union(r.Wanted))
}

// promise frees the buckets that the sender no longer claims, and promises it the claimed ones that are
// free (rule V1). The assignment has no say in that (rule V4).
func (v *Voter) promise(now time.Duration, r *Request, claims partition.Set) (granted partition.Set) {
	v.Release(r.From, claims)
	if r.IsBarred {
		return granted
	}
	until := now + LeaseWait(r.Lease)
	for b := range claims.All() {
		if b < v.buckets && v.IsFreeFor(now, b, r.From) {
			v.promiseByBucket[b] = promise{r.From, until}
			granted.Add(b)
		}
	}
	return granted
}

// Release ends the promises to a director, except for the buckets that it still claims. Promises to
// another run of it end only if that run had the same host.
func (v *Voter) Release(from Claimant, claims partition.Set) {
	for b := range v.buckets {
		p := &v.promiseByBucket[b]
		if p.holder.Node != from.Node {
			continue
		}
		isGivenUp := p.holder.Incarnation == from.Incarnation && !claims.Has(b)
		isClosedByRestart := p.holder.Incarnation != from.Incarnation && p.holder.Host == from.Host
		if isGivenUp || isClosedByRestart {
			*p = promise{}
		}
	}
}

// IsFreeFor reports whether the bucket b is promised to no other run of any director.
func (v *Voter) IsFreeFor(now time.Duration, b int, c Claimant) bool {
	p := &v.promiseByBucket[b]
	isFree := p.holder.Node == 0 || now > p.expiresAt
	isRenewal := p.holder.Node == c.Node && p.holder.Incarnation == c.Incarnation
	return isFree || isRenewal
}

// LastPromisedTo returns those of the buckets whose last promise went to the node, even if it has expired.
func (v *Voter) LastPromisedTo(node uint64, buckets partition.Set) (s partition.Set) {
	for b := range buckets.All() {
		if v.promiseByBucket[b].holder.Node == node {
			s.Add(b)
		}
	}
	return s
}
