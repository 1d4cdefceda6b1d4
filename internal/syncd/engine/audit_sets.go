package engine

import (
	"hash/maphash"

	"saru/conntable"
)

// A bloomFilter is a Bloom filter of keys (B. Bloom, "Space/time trade-offs in hash coding
// with allowable errors", 1970). With 16 bits per key, at most 5 lookups in 1,000 are false
// positives. Each filter has its own seed, so the next filter errs on other keys.
type bloomFilter struct {
	seed maphash.Seed
	bits []uint64
	mask uint64
}

const (
	bloomBitsPerKey = 16
	bloomHashes     = 4
)

// newBloomFilter returns a set with room for n keys.
func newBloomFilter(n int) *bloomFilter {
	words := uint64(64)
	for words*64 < uint64(n)*bloomBitsPerKey {
		words *= 2
	}
	return &bloomFilter{seed: maphash.MakeSeed(), bits: make([]uint64, words), mask: words*64 - 1}
}

func (s *bloomFilter) add(k *conntable.Key) {
	for h, i := maphash.Comparable(s.seed, *k), 0; i < bloomHashes; i++ {
		s.bits[h&s.mask/64] |= 1 << (h % 64)
		h = rehash(h)
	}
}

func (s *bloomFilter) has(k *conntable.Key) bool {
	for h, i := maphash.Comparable(s.seed, *k), 0; i < bloomHashes; i++ {
		if s.bits[h&s.mask/64]&(1<<(h%64)) == 0 {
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

// maxStreaks bounds the entries remembered from one pass to the next. Further
// ones wait for a later pass.
const maxStreaks = 1 << 16

// A streakCounter counts the consecutive audit passes in which a key showed a difference.
type streakCounter struct {
	lastPass, thisPass map[conntable.Key]int
}

func newStreakCounter() *streakCounter { return &streakCounter{thisPass: map[conntable.Key]int{}} }

// beginPass begins a pass.
func (s *streakCounter) beginPass() { s.lastPass, s.thisPass = s.thisPass, map[conntable.Key]int{} }

// increment records k for this pass, and returns its count.
func (s *streakCounter) increment(k *conntable.Key) int {
	n := s.lastPass[*k] + 1
	if len(s.thisPass) < maxStreaks {
		s.thisPass[*k] = n
	}
	return n
}
