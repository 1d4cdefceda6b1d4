package queue

import (
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"saru/partition"
	"saru/partition/nft"
)

// A shareState holds this director's plan and buckets, by which all readers decide packets.
type shareState struct {
	counters  packetCounters
	createdAt time.Time
	// isLocal is nft.Config.Local.
	isLocal bool

	mu              sync.RWMutex
	change          *partition.Change
	stage           partition.Stage
	appliedBuckets  nft.Desired
	supersededFlows supersededFlows
	// settlingUntil has, for each bucket, the time until which its unknown connections get no
	// reset. It is in nanoseconds since createdAt, on the monotonic clock.
	settlingUntil []atomic.Int64
}

func newShareState(d *partition.Divider) *shareState {
	return &shareState{
		change: d.IdentityChange(), createdAt: time.Now(), settlingUntil: make([]atomic.Int64, d.Buckets),
		counters:        packetCounters{byBucket: make([]bucketPacketCounters, d.Buckets)},
		supersededFlows: supersededFlows{expiresAt: map[flow]time.Time{}},
	}
}

// applyBuckets sets the buckets to d. It waits until all earlier decisions have taken effect.
func (s *shareState) applyBuckets(d nft.Desired) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.appliedBuckets = d
}

// closeBucketsOnError takes the result of reading the table after an Apply. If that is an
// error, it closes all buckets, and returns the error as nft.ErrGone or nft.ErrUnknown. To the
// caller of Apply any other error would mean that the old buckets are still open.
func (s *shareState) closeBucketsOnError(err error) error {
	if err == nil {
		return nil
	}
	s.applyBuckets(nft.Desired{})
	if errors.Is(err, nft.ErrGone) {
		return err
	}
	return fmt.Errorf("queue: %w: %w", nft.ErrUnknown, err)
}

// replacePlan replaces the plan.
func (s *shareState) replacePlan(d *partition.Divider) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.change, s.stage = d.IdentityChange(), partition.Prepared
}

// A bucketDecider accepts the clients' packets that are in this director's buckets. Each
// reader has its own, and all use one shareState.
type bucketDecider struct {
	*shareState
	batchStartedAt time.Time
}

func (b *bucketDecider) lock(now time.Time) {
	b.mu.RLock()
	b.batchStartedAt = now
}

func (b *bucketDecider) unlock() { b.mu.RUnlock() }

func (b *bucketDecider) decide(p *partition.Packet) partition.Verdict {
	return b.change.Decide(p, b.stage, &b.appliedBuckets.Open, &b.appliedBuckets.Rest)
}

// shouldAccept reports whether to accept a packet, and counts it. It decides as the rules of
// partition/nft do, also in moving buckets.
func (b *bucketDecider) shouldAccept(q *queuedPacket) bool {
	p, err := partition.ParseHead(q.copiedBytes, q.totalLen)
	if err != nil {
		b.counters.malformedPackets.Add(1)
		return false
	}
	d := b.decide(&p)
	switch d.Class {
	case partition.Open, partition.Rest:
		return b.shouldAcceptInBucket(&p, d)
	case partition.Neighbour:
		b.counters.neighbourDiscoveryPackets.Add(1)
	default:
		b.counters.malformedPackets.Add(1)
	}
	return false
}

func (b *bucketDecider) shouldAcceptInBucket(p *partition.Packet, d partition.Verdict) bool {
	open, rest := d.Holding == partition.Ours, d.Holding != partition.Foreign
	count := &b.counters.byBucket[d.Bucket]
	switch {
	case d.Class == partition.Open && open:
		count.openingOurs.Add(1)
		return true
	case b.isLocal && rest && !open:
		return shouldAcceptInLocalMove(p, d, count)
	case d.Class == partition.Open:
		count.openingForeign.Add(1)
		if rest && p.Opens && b.supersededFlows.add(flowOf(p), b.batchStartedAt) {
			b.counters.supersedingOpens.Add(1)
		}
		return false
	case !rest:
		count.establishedForeign.Add(1)
		return false
	}
	count.establishedOurs.Add(1)
	if !open && b.supersededFlows.has(flowOf(p), b.batchStartedAt) {
		b.counters.supersededFlowDrops.Add(1)
		return false
	}
	return true
}

// shouldAcceptInLocalMove decides a packet of a moving bucket under nft.Config.Local.
func shouldAcceptInLocalMove(p *partition.Packet, d partition.Verdict, count *bucketPacketCounters) bool {
	if d.Class == partition.Rest {
		count.establishedOurs.Add(1)
		return p.Proto == partition.TCP
	}
	count.openingForeign.Add(1)
	return d.Quoted && p.Quote.Proto == partition.TCP
}

// An unknownConnDecider keeps unknown connections in settling buckets from being reset. It drops
// this host's TCP resets, and the SCTP packets that IPVS did not take.
type unknownConnDecider struct{ bucketDecider }

func (u *unknownConnDecider) shouldAccept(q *queuedPacket) bool {
	p, err := partition.ParseHead(q.copiedBytes, q.totalLen)
	if err != nil {
		// Only packets that a bucketDecider has accepted, and this host's answers to them,
		// come here.
		return true
	}
	// A packet from a VIP is this host's reset, so turn it into the client's direction.
	if !u.change.From.IsVIP(p.Dst) {
		p.Src, p.Dst = p.Dst, p.Src
		p.SrcPort, p.DstPort = p.DstPort, p.SrcPort
	}
	d := u.decide(&p)
	if d.Class == partition.Rest && (d.Concerned || u.isSettling(d.Bucket, u.batchStartedAt)) {
		u.counters.resetsSuppressed.Add(1)
		return false
	}
	return true
}

func (s *shareState) setSettlingUntil(buckets *partition.Set, until time.Time) {
	for b := range buckets.All() {
		if b < len(s.settlingUntil) {
			s.settlingUntil[b].Store(int64(until.Sub(s.createdAt)))
		}
	}
}

func (s *shareState) isSettling(bucket int, now time.Time) bool {
	return s.settlingUntil[bucket].Load() > int64(now.Sub(s.createdAt))
}

func (s *shareState) settlingBucketsAt(now time.Time) (set partition.Set) {
	for b := range s.settlingUntil {
		if s.isSettling(b, now) {
			set.Add(b)
		}
	}
	return set
}

// These limit how many flows that another director has opened are remembered, and for how
// long. They equal the limits in partition/nft.
const (
	maxSupersededFlows    = 65535
	supersededFlowTimeout = 60 * time.Second
)

// A flow is the key of a connection.
type flow struct {
	client, vip netip.AddrPort
	proto       uint8
}

func flowOf(p *partition.Packet) flow {
	return flow{netip.AddrPortFrom(p.Src, p.SrcPort), netip.AddrPortFrom(p.Dst, p.DstPort), p.Proto}
}

// supersededFlows holds the flows in moving buckets that another director has opened.
type supersededFlows struct {
	mu sync.Mutex
	// expiresAt has the time until which each flow is remembered.
	expiresAt   map[flow]time.Time
	lastSweptAt time.Time
}

// add remembers a flow for supersededFlowTimeout. It returns false if the table is full.
func (s *supersededFlows) add(f flow, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, known := s.expiresAt[f]; !known && len(s.expiresAt) >= maxSupersededFlows {
		if now.Sub(s.lastSweptAt) < time.Second {
			return false
		}
		s.lastSweptAt = now
		for f, until := range s.expiresAt {
			if !until.After(now) {
				delete(s.expiresAt, f)
			}
		}
		if len(s.expiresAt) >= maxSupersededFlows {
			return false
		}
	}
	s.expiresAt[f] = now.Add(supersededFlowTimeout)
	return true
}

func (s *supersededFlows) has(f flow, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	until, ok := s.expiresAt[f]
	return ok && until.After(now)
}
