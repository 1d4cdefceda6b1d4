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

// A share decides packets by this director's buckets. It is the judge of all queues
// except the backstop's.
type share struct {
	stats stats
	start time.Time

	mu         sync.RWMutex
	change     *partition.Change
	stage      partition.Stage
	held       nft.Desired
	superseded superseded
	settling   []atomic.Int64 // until when, per bucket; nanoseconds since start, by the monotonic clock
}

func newShare(d *partition.Divider) *share {
	return &share{
		change: d.IdentityChange(), start: time.Now(), settling: make([]atomic.Int64, d.Buckets),
		stats:      stats{buckets: make([]bucketStats, d.Buckets)},
		superseded: superseded{flows: map[flow]time.Time{}},
	}
}

// apply sets the buckets to d. It waits until all earlier decisions have taken effect.
func (s *share) apply(d nft.Desired) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.held = d
}

// judged finishes an apply with the result of reading the table. An error closes all
// buckets, and is returned as nft.ErrGone or nft.ErrUnknown. Any other error would
// mean that the old buckets are still open.
func (s *share) judged(err error) error {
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

// A view is a share that is held for one reader's batch.
type view struct {
	*share
	now time.Time
}

func (v *view) hold(now time.Time) {
	v.mu.RLock()
	v.now = now
}

func (v *view) release() { v.mu.RUnlock() }

func (v *view) verdict(p *partition.Packet) partition.Verdict {
	return v.change.Decide(p, v.stage, &v.held.Open, &v.held.Rest)
}

// accept decides a packet, as the maps and the chain moving of partition/nft
// do.
func (v *view) accept(q *queued) bool {
	p, err := partition.ParseHead(q.head, q.whole)
	if err != nil {
		v.stats.malformed.Add(1)
		return false
	}
	d := v.verdict(&p)
	switch d.Class {
	case partition.Open, partition.Rest:
		return v.judge(&p, d)
	case partition.Neighbour:
		v.stats.neighbour.Add(1)
	default:
		v.stats.malformed.Add(1)
	}
	return false
}

func (v *view) judge(p *partition.Packet, d partition.Verdict) bool {
	open, rest := d.Holding == partition.Ours, d.Holding != partition.Foreign
	count := &v.stats.buckets[d.Bucket]
	switch {
	case d.Class == partition.Open && open:
		count.openOurs.Add(1)
		return true
	case d.Class == partition.Open:
		count.openForeign.Add(1)
		if rest && p.Opens && v.superseded.note(flowOf(p), v.now) {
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

// A backstop keeps unknown connections in settling buckets from being reset. It drops
// this host's TCP resets, and the SCTP packets that IPVS did not take.
type backstop struct{ view }

func (b *backstop) accept(q *queued) bool {
	p, err := partition.ParseHead(q.head, q.whole)
	if err != nil {
		return true // the share has already judged the packet
	}
	if !b.change.From.IsVIP(p.Dst) { // an answer
		p.Src, p.Dst, p.SrcPort, p.DstPort = p.Dst, p.Src, p.DstPort, p.SrcPort
	}
	d := b.verdict(&p)
	if d.Class == partition.Rest && (d.Concerned || b.settles(d.Bucket, b.now)) {
		b.stats.silenced.Add(1)
		return false
	}
	return true
}

func (s *share) settle(buckets *partition.Set, until time.Time) {
	for b := range buckets.All() {
		if b < len(s.settling) {
			s.settling[b].Store(int64(until.Sub(s.start)))
		}
	}
}

func (s *share) settles(bucket int, now time.Time) bool {
	return s.settling[bucket].Load() > int64(now.Sub(s.start))
}

func (s *share) settlingAt(now time.Time) (set partition.Set) {
	for b := range s.settling {
		if s.settles(b, now) {
			set.Add(b)
		}
	}
	return set
}

// The same limits as for the set superseded of partition/nft.
const (
	maxSuperseded  = 65535
	supersededLife = 60 * time.Second
)

// A flow is the key of a connection.
type flow struct {
	client, vip netip.AddrPort
	proto       uint8
}

func flowOf(p *partition.Packet) flow {
	return flow{netip.AddrPortFrom(p.Src, p.SrcPort), netip.AddrPortFrom(p.Dst, p.DstPort), p.Proto}
}

// superseded holds the flows in moving buckets that another director has reopened.
type superseded struct {
	mu    sync.Mutex
	flows map[flow]time.Time // until when
	swept time.Time
}

// note remembers a flow from now on, unless there are too many.
func (s *superseded) note(f flow, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, known := s.flows[f]; !known && len(s.flows) >= maxSuperseded {
		if now.Sub(s.swept) < time.Second {
			return false
		}
		s.swept = now
		for f, until := range s.flows {
			if !until.After(now) {
				delete(s.flows, f)
			}
		}
		if len(s.flows) >= maxSuperseded {
			return false
		}
	}
	s.flows[f] = now.Add(supersededLife)
	return true
}

func (s *superseded) has(f flow, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	until, ok := s.flows[f]
	return ok && until.After(now)
}
