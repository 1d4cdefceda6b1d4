package limit

import (
	"hash/maphash"
	"net/netip"
	"sync"
	"time"
)

// tokenBucketsPerRow is the number of token buckets in each of a SenderLimiter's two rows.
const tokenBucketsPerRow = 128

// A SenderLimiter allows each address Burst messages at once, and one more after each
// Interval. A secret hash maps addresses to 256 token buckets, which bounds the total too.
// Each address has two buckets and needs a token from one, so a flood from one address rarely
// blocks another. Both fields must be set. A SenderLimiter is safe for concurrent use.
type SenderLimiter struct {
	Interval time.Duration
	Burst    int

	mu              sync.Mutex
	hashSeed        maphash.Seed
	refusedMessages uint64
	buckets         [2][tokenBucketsPerRow]tokenBucket
}

type tokenBucket struct {
	tokensUsed int
	refilledAt time.Time
}

// Allow reports whether a message from an address may be processed now.
func (l *SenderLimiter) Allow(from netip.Addr, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.hashSeed == (maphash.Seed{}) {
		l.hashSeed = maphash.MakeSeed()
	}
	a := from.As16()
	hash := maphash.Bytes(l.hashSeed, a[:])
	first := l.takeToken(&l.buckets[0][hash%tokenBucketsPerRow], now)
	second := l.takeToken(&l.buckets[1][hash/tokenBucketsPerRow%tokenBucketsPerRow], now)
	if !first && !second {
		l.refusedMessages++
	}
	return first || second
}

// takeToken takes a token from a bucket, if it has one.
func (l *SenderLimiter) takeToken(b *tokenBucket, now time.Time) bool {
	if refill := int(now.Sub(b.refilledAt) / l.Interval); refill >= b.tokensUsed {
		b.tokensUsed, b.refilledAt = 0, now
	} else if refill > 0 {
		// The remainder of an interval counts towards the next token.
		b.tokensUsed, b.refilledAt = b.tokensUsed-refill, b.refilledAt.Add(time.Duration(refill)*l.Interval)
	}
	if b.tokensUsed >= l.Burst {
		return false
	}
	b.tokensUsed++
	return true
}

// Refused returns how many messages were not let through.
func (l *SenderLimiter) Refused() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.refusedMessages
}
