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

// A share holds this director's plan and buckets, by which all readers decide packets.
type share struct {
	stats stats
	start time.Time

	mu         sync.RWMutex
	change     *partition.Change
	stage      partition.Stage
	buckets    nft.Desired
	superseded supersededFlows
	// settlingUntil has the end of each bucket's settling time, in nanoseconds since start on
	// the monotonic clock.
	settlingUntil []atomic.Int64
}

func newShare(d *partition.Divider) *share {
	return &share{
		change: d.IdentityChange(), start: time.Now(), settlingUntil: make([]atomic.Int64, d.Buckets),
		stats:      stats{buckets: make([]bucketStats, d.Buckets)},
		superseded: supersededFlows{expiresAt: map[flow]time.Time{}},
	}
}

// apply sets the buckets to d. It waits until all earlier decisions have taken effect.
func (s *share) apply(d nft.Desired) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.buckets = d
}

// closeOnError takes the result of reading the table after an apply. If that is an error, it
// closes all buckets, and returns the error as nft.ErrGone or nft.ErrUnknown. To the caller of
// Apply any other error would mean that the old buckets are still open.
func (s *share) closeOnError(err error) error {
	if err == nil {
		return nil
	}
	s.apply(nft.Desired{})
	if errors.Is(err, nft.ErrGone) {
		return err
	}
	return fmt.Errorf("queue: %w: %w", nft.ErrUnknown, err)
}

// replan replaces the plan.
func (s *share) replan(d *partition.Divider) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.change, s.stage = d.IdentityChange(), partition.Prepared
}

// A shareDecider is one reader's access to the share. It decides the packets of all queues but
// the backstop's.
type shareDecider struct {
	*share
	now time.Time
}

func (v *shareDecider) lock(now time.Time) {
	v.mu.RLock()
	v.now = now
}

func (v *shareDecider) unlock() { v.mu.RUnlock() }

func (v *shareDecider) verdict(p *partition.Packet) partition.Verdict {
	return v.change.Decide(p, v.stage, &v.buckets.Open, &v.buckets.Rest)
}

// accept reports whether to accept a packet. It matches the maps and the chain moving of
// partition/nft.
func (v *shareDecider) accept(q *queuedPacket) bool {
	p, err := partition.ParseHead(q.head, q.totalLen)
	if err != nil {
		v.stats.malformed.Add(1)
		return false
	}
	d := v.verdict(&p)
	switch d.Class {
	case partition.Open, partition.Rest:
		return v.acceptByHolding(&p, d)
	case partition.Neighbour:
		v.stats.neighbour.Add(1)
	default:
		v.stats.malformed.Add(1)
	}
	return false
}

func (v *shareDecider) acceptByHolding(p *partition.Packet, d partition.Verdict) bool {
	open, rest := d.Holding == partition.Ours, d.Holding != partition.Foreign
	count := &v.stats.buckets[d.Bucket]
	switch {
	case d.Class == partition.Open && open:
		count.openOurs.Add(1)
		return true
	case d.Class == partition.Open:
		count.openForeign.Add(1)
		if rest && p.Opens && v.superseded.add(flowOf(p), v.now) {
			v.stats.superseding.Add(1)
		}
		return false
	case !rest:
		count.restForeign.Add(1)
		return false
	}
	count.restOurs.Add(1)
	if !open && v.superseded.has(flowOf(p), v.now) {
		v.stats.superseded.Add(1)
		return false
	}
	return true
}

// A backstopDecider keeps unknown connections in settling buckets from being reset. It drops
// this host's TCP resets, and the SCTP packets that IPVS did not take.
type backstopDecider struct{ shareDecider }

func (b *backstopDecider) accept(q *queuedPacket) bool {
	p, err := partition.ParseHead(q.head, q.totalLen)
	if err != nil {
		// A shareDecider has already accepted this packet.
		return true
	}
	// A packet from a VIP is this host's reset, so turn it into the client's direction.
	if !b.change.From.IsVIP(p.Dst) {
		p.Src, p.Dst, p.SrcPort, p.DstPort = p.Dst, p.Src, p.DstPort, p.SrcPort
	}
	d := b.verdict(&p)
	if d.Class == partition.Rest && (d.Concerned || b.isSettling(d.Bucket, b.now)) {
		b.stats.silenced.Add(1)
		return false
	}
	return true
}

func (s *share) settle(buckets *partition.Set, until time.Time) {
	for b := range buckets.All() {
		if b < len(s.settlingUntil) {
			s.settlingUntil[b].Store(int64(until.Sub(s.start)))
		}
	}
}

func (s *share) isSettling(bucket int, now time.Time) bool {
	return s.settlingUntil[bucket].Load() > int64(now.Sub(s.start))
}

func (s *share) settlingAt(now time.Time) (set partition.Set) {
	for b := range s.settlingUntil {
		if s.isSettling(b, now) {
			set.Add(b)
		}
	}
	return set
}

// These limits equal those of the set superseded in partition/nft.
const (
	maxSuperseded     = 65535
	supersededTimeout = 60 * time.Second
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

// add remembers a flow for supersededTimeout. It returns false if the table is full.
func (s *supersededFlows) add(f flow, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, known := s.expiresAt[f]; !known && len(s.expiresAt) >= maxSuperseded {
		if now.Sub(s.lastSweptAt) < time.Second {
			return false
		}
		s.lastSweptAt = now
		for f, until := range s.expiresAt {
			if !until.After(now) {
				delete(s.expiresAt, f)
			}
		}
		if len(s.expiresAt) >= maxSuperseded {
			return false
		}
	}
	s.expiresAt[f] = now.Add(supersededTimeout)
	return true
}

func (s *supersededFlows) has(f flow, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	until, ok := s.expiresAt[f]
	return ok && until.After(now)
}
