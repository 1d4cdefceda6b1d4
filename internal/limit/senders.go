package limit

import (
	"hash/maphash"
	"net/netip"
	"sync"
	"time"
)

const sendersBuckets = 128

// SenderLimiter allows each address Burst messages at once, and one more after each Every. A
// secret hash maps addresses to 256 token buckets, which bounds the total too. Each
// address has two buckets and needs room in one, so a flood from one address rarely
// blocks another. Both fields must be set. It is safe for concurrent use.
type SenderLimiter struct {
	Interval time.Duration
	Burst    int

	mu      sync.Mutex
	seed    maphash.Seed
	refused uint64
	buckets [2][sendersBuckets]bucket
}

type bucket struct {
	used int
	at   time.Time
}

// Allow reports whether a message from an address may be looked at now.
func (l *SenderLimiter) Allow(from netip.Addr, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.seed == (maphash.Seed{}) {
		l.seed = maphash.MakeSeed()
	}
	a := from.As16()
	hash := maphash.Bytes(l.seed, a[:])
	first := l.take(&l.buckets[0][hash%sendersBuckets], now)
	second := l.take(&l.buckets[1][hash/sendersBuckets%sendersBuckets], now)
	if !first && !second {
		l.refused++
	}
	return first || second
}

// take takes a token from a bucket, if it has one.
func (l *SenderLimiter) take(b *bucket, now time.Time) bool {
	if back := int(now.Sub(b.at) / l.Interval); back >= b.used {
		b.used, b.at = 0, now
	} else if back > 0 {
		// The remainder of a step counts for the next one.
		b.used, b.at = b.used-back, b.at.Add(time.Duration(back)*l.Interval)
	}
	if b.used >= l.Burst {
		return false
	}
	b.used++
	return true
}

// Refused returns how many messages were not let through.
func (l *SenderLimiter) Refused() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.refused
}
