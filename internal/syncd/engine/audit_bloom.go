package engine

import (
	"hash/maphash"

	"saru/conntable"
)

// A bloom is a Bloom filter of keys (B. Bloom, "Space/time trade-offs in hash coding
// with allowable errors", 1970). With 16 bits per key, at most 5 lookups in 1,000
// are false positives. Each filter has its own seed, so they hit other keys the
// next time.
type bloom struct {
	seed maphash.Seed
	bits []uint64
	mask uint64
}

const (
	bloomBits   = 16 // for each key
	bloomHashes = 4
)

// newBloom returns a set with room for n keys.
func newBloom(n int) *bloom {
	words := uint64(64)
	for words*64 < uint64(n)*bloomBits {
		words *= 2
	}
	return &bloom{seed: maphash.MakeSeed(), bits: make([]uint64, words), mask: words*64 - 1}
}

func (s *bloom) add(k *conntable.Key) {
	for h, i := maphash.Comparable(s.seed, *k), 0; i < bloomHashes; i++ {
		s.bits[h&s.mask/64] |= 1 << (h % 64)
		h = rehash(h)
	}
}

func (s *bloom) has(k *conntable.Key) bool {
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
