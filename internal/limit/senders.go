package limit

import (
	"hash/maphash"
	"net/netip"
	"sync"
	"time"
)

// bucketsPerRow is the number of token buckets in each of a SenderLimiter's two rows.
const bucketsPerRow = 128

// A SenderLimiter allows each address Burst messages at once, and one more after each
// Interval. A secret hash maps addresses to 256 token buckets, which bounds the total too.
// Each address has two buckets and needs a token from one, so a flood from one address rarely
// blocks another. Both fields must be set. A SenderLimiter is safe for concurrent use.
type SenderLimiter struct {
	Interval time.Duration
	Burst    int

	mu      sync.Mutex
	seed    maphash.Seed
	refused uint64
	buckets [2][bucketsPerRow]tokenBucket
}

type tokenBucket struct {
	used       int
	refilledAt time.Time
}

// Allow reports whether a message from an address may be processed now.
func (l *SenderLimiter) Allow(from netip.Addr, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.seed == (maphash.Seed{}) {
		l.seed = maphash.MakeSeed()
	}
	a := from.As16()
	hash := maphash.Bytes(l.seed, a[:])
	first := l.takeToken(&l.buckets[0][hash%bucketsPerRow], now)
	second := l.takeToken(&l.buckets[1][hash/bucketsPerRow%bucketsPerRow], now)
	if !first && !second {
		l.refused++
	}
	return first || second
}

// takeToken takes a token from a bucket, if it has one.
func (l *SenderLimiter) takeToken(b *tokenBucket, now time.Time) bool {
	if refill := int(now.Sub(b.refilledAt) / l.Interval); refill >= b.used {
		b.used, b.refilledAt = 0, now
	} else if refill > 0 {
		// The remainder of an interval counts towards the next token.
		b.used, b.refilledAt = b.used-refill, b.refilledAt.Add(time.Duration(refill)*l.Interval)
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
