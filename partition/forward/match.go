package forward

import (
	"encoding/binary"
	"net/netip"
	"slices"
)

// A wordRange is a range of values of one 32-bit word of an address.
type wordRange struct {
	first, last uint32
	// longer has the prefixes that go on in the next word. If it is empty, every address with
	// a word in the range matches.
	longer []netip.Prefix
}

// emitMatch emits a binary search for an address among prefixes, so that a packet costs about ten
// comparisons with 1,024 addresses. The registers hold the address's 32-bit words: one for IPv4
// and four for IPv6. Prefixes of the other family are ignored. emitMatch returns the jumps that are
// taken if the address is in a prefix, and if it is not. One of them is always taken.
func (a *bpfAssembler) emitMatch(prefixes []netip.Prefix, registers ...byte) (hits, misses []int) {
	s := addressSearch{bpfAssembler: a, registers: registers}
	prefixes = sortDisjoint(prefixes, 32*len(registers))
	if len(prefixes) == 0 {
		return nil, []int{a.emitJump(opJump, 0, 0)}
	}
	s.emitSearch(0, groupByWord(prefixes, 0))
	return s.hits, s.misses
}

// An addressSearch is the state of emitMatch.
type addressSearch struct {
	*bpfAssembler
	registers    []byte
	hits, misses []int
}

// emitSearch emits the search for one word among sorted ranges.
func (s *addressSearch) emitSearch(word int, ranges []wordRange) {
	register := s.registers[word]
	if half := len(ranges) / 2; half > 0 {
		toUpperHalf := s.emitJump(opJumpIfAtLeast, register, ranges[half].first)
		s.emitSearch(word, ranges[:half])
		s.patchJump(toUpperHalf, s.instructionCount())
		s.emitSearch(word, ranges[half:])
		return
	}
	r := ranges[0]
	if r.first == r.last {
		s.misses = append(s.misses, s.emitJump(opJumpIfNotEqual, register, r.first))
	} else {
		s.misses = append(s.misses, s.emitJump(opJumpIfBelow, register, r.first), s.emitJump(opJumpIfAbove, register, r.last))
	}
	if len(r.longer) > 0 {
		s.emitSearch(word+1, groupByWord(r.longer, word+1))
	} else {
		s.hits = append(s.hits, s.emitJump(opJump, 0, 0))
	}
}

// sortDisjoint returns the prefixes whose addresses have bitLen bits, sorted, and without those
// that lie within another.
func sortDisjoint(prefixes []netip.Prefix, bitLen int) (disjoint []netip.Prefix) {
	for _, v := range slices.SortedFunc(slices.Values(prefixes), netip.Prefix.Compare) {
		if v.Addr().BitLen() == bitLen && (len(disjoint) == 0 || !disjoint[len(disjoint)-1].Overlaps(v)) {
			disjoint = append(disjoint, v.Masked())
		}
	}
	return disjoint
}

// groupByWord returns the ranges of one word for sorted, disjoint prefixes that agree in the
// words before it.
func groupByWord(prefixes []netip.Prefix, word int) (ranges []wordRange) {
	for _, v := range prefixes {
		first, bits := binary.BigEndian.Uint32(v.Addr().AsSlice()[4*word:]), v.Bits()-32*word
		switch n := len(ranges); {
		case bits <= 32:
			ranges = append(ranges, wordRange{first: first, last: first | ^uint32(0)>>bits})
		case n > 0 && ranges[n-1].first == first:
			ranges[n-1].longer = append(ranges[n-1].longer, v)
		default:
			ranges = append(ranges, wordRange{first, first, []netip.Prefix{v}})
		}
	}
	return ranges
}
