package membership

import (
	"math/bits"

	"saru/partition"
)

// The encodings of a set of buckets (docs/internals/formats.md, "Header, epochs and sets").
// After some moves a director's buckets are scattered, so run lengths do not help.
// The gaps between them are about geometrically distributed. Rice codes (Golomb 1966,
// with a power of two) encode those within a few percent of the entropy.
const (
	// maxRiceParam is the highest Rice parameter. An encoding from 0 to this value means Rice
	// codes with that parameter.
	maxRiceParam = 12
	// encodingBitmap means that one bit for each bucket follows.
	encodingBitmap = 0x0f
	// encodingRelative is a flag. It means that the difference to the message's first set
	// follows.
	encodingRelative = 0x80
)

// chooseRiceParam returns a good Rice parameter k for the gaps between the buckets of s. It also
// returns the number of gaps, and their encoded size in bits.
func chooseRiceParam(s *partition.Set) (k, count, size int) {
	last := -1
	for b := range s.All() {
		last = b
		count++
	}
	if count == 0 {
		return 0, 0, 0
	}
	k = min(maxRiceParam, max(0, bits.Len(uint((last+1)/count))-1))
	size = count * (k + 1)
	last = -1
	for b := range s.All() {
		size += (b - last - 1) >> k
		last = b
	}
	return k, count, size
}

// encodedSetSize returns how many bytes appendBucketSet appends.
func encodedSetSize(s *partition.Set, words int) int {
	_, _, size := chooseRiceParam(s)
	return 1 + min(2+(size+7)/8, words*8)
}

// appendBucketSet appends s in the shorter of the two encodings.
func appendBucketSet(dst []byte, s *partition.Set, words int, flag byte) []byte {
	k, count, size := chooseRiceParam(s)
	if 2+(size+7)/8 >= words*8 {
		return s.AppendBits(append(dst, encodingBitmap|flag), words*64)
	}
	dst = append(dst, byte(k)|flag, byte(count>>8), byte(count))
	// The lowest pendingBits bits of acc are not written yet.
	var acc uint64
	pendingBits := 0
	last := -1
	put := func(v uint64, n int) {
		acc = acc<<n | v
		for pendingBits += n; pendingBits >= 8; pendingBits -= 8 {
			dst = append(dst, byte(acc>>(pendingBits-8)))
		}
	}
	for b := range s.All() {
		gap := b - last - 1
		last = b
		for range gap >> k {
			put(1, 1)
		}
		// A zero ends the unary part, and the k low bits follow.
		put(uint64(gap&(1<<k-1)), k+1)
	}
	if pendingBits > 0 {
		put(0, 8-pendingBits)
	}
	return dst
}

// readBucketSet reads a set of buckets. first is the message's first set, to which this one may be
// relative.
func (r *messageReader) readBucketSet(words int, first *partition.Set) (s partition.Set) {
	encoding := r.Uint8()
	switch k := encoding &^ encodingRelative; {
	case r.Failed():
		return s
	case k == encodingBitmap:
		// ParseBits cannot fail, as every bit is a bucket.
		s, _ = partition.ParseBits(r.Bytes(words*8), words*64)
	case k <= maxRiceParam:
		s = r.readRiceCodedSet(words, int(k))
	default:
		r.malformed = true
	}
	if encoding&encodingRelative != 0 {
		s = s.Minus(*first).Union(first.Minus(s))
	}
	return s
}

func (r *messageReader) readRiceCodedSet(words, k int) (s partition.Set) {
	count := int(r.Uint16())
	b := -1
	at := 0
	bit := func() int {
		if at/8 >= r.Len() {
			r.Fail()
			return 0
		}
		v := r.Rest()[at/8] >> (7 - at%8) & 1
		at++
		return int(v)
	}
	for range count {
		gap := 0
		low := 0
		for bit() == 1 {
			gap++
			if gap<<k >= words*64 {
				r.malformed = true
				return partition.Set{}
			}
		}
		for range k {
			low = low<<1 | bit()
		}
		b += 1 + gap<<k + low
		if r.Failed() || b >= words*64 {
			r.malformed = true
			return partition.Set{}
		}
		s.Add(b)
	}
	r.Bytes((at + 7) / 8)
	return s
}

// lowestBuckets returns the n lowest buckets of s.
func lowestBuckets(s *partition.Set, n int) (l partition.Set) {
	for b := range s.All() {
		n--
		if n < 0 {
			break
		}
		l.Add(b)
	}
	return l
}
