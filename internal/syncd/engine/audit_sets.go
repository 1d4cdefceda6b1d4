package engine

import (
	"hash/maphash"

	"saru/conntable"
)

// A bloomFilter is a Bloom filter of keys (B. Bloom, "Space/time trade-offs in hash coding
// with allowable errors", 1970). With 16 bits per key, at most 5 lookups in 1,000 are false
// positives. Each filter has its own seed, so the next filter errs on other keys.
type bloomFilter struct {
	seed         maphash.Seed
	bits         []uint64
	bitIndexMask uint64
}

const (
	bloomBitsPerKey = 16
	bloomHashCount  = 4
)

// newBloomFilter returns a set with room for n keys.
func newBloomFilter(n int) *bloomFilter {
	words := uint64(64)
	for words*64 < uint64(n)*bloomBitsPerKey {
		words *= 2
	}
	return &bloomFilter{seed: maphash.MakeSeed(), bits: make([]uint64, words), bitIndexMask: words*64 - 1}
}

func (f *bloomFilter) add(k *conntable.Key) {
	for h, i := maphash.Comparable(f.seed, *k), 0; i < bloomHashCount; i++ {
		f.bits[h&f.bitIndexMask/64] |= 1 << (h % 64)
		h = rehash(h)
	}
}

func (f *bloomFilter) has(k *conntable.Key) bool {
	for h, i := maphash.Comparable(f.seed, *k), 0; i < bloomHashCount; i++ {
		if f.bits[h&f.bitIndexMask/64]&(1<<(h%64)) == 0 {
			return false
		}
		h = rehash(h)
	}
	return true
}

// rehash derives another hash from h (the finaliser of SplitMix64).
func rehash(h uint64) uint64 {
	h += 0x9e3779b97f4a7c15
	h = (h ^ h>>30) * 0xbf58476d1ce4e5b9
	h = (h ^ h>>27) * 0x94d049bb133111eb
	return h ^ h>>31
}

// maxStreakKeys bounds the keys whose differences the audit remembers from one pass to the
// next. Further ones wait for a later pass.
const maxStreakKeys = 1 << 16

// A streakCounter counts the consecutive audit passes in which a key showed a difference.
type streakCounter struct {
	lastPassStreaks, thisPassStreaks map[conntable.Key]int
}

func newStreakCounter() *streakCounter {
	return &streakCounter{thisPassStreaks: map[conntable.Key]int{}}
}

// beginPass starts a new audit pass. A key that was not incremented in the pass just ended
// loses its streak.
func (s *streakCounter) beginPass() {
	s.lastPassStreaks, s.thisPassStreaks = s.thisPassStreaks, map[conntable.Key]int{}
}

// increment notes that k differs in this pass, and returns in how many consecutive passes it
// has differed.
func (s *streakCounter) increment(k *conntable.Key) int {
	n := s.lastPassStreaks[*k] + 1
	if len(s.thisPassStreaks) < maxStreakKeys {
		s.thisPassStreaks[*k] = n
	}
	return n
}
