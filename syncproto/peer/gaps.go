package peer

import "slices"

// maxSpans bounds the gaps remembered for one peer. With more, its table is pulled
// instead.
const maxSpans = 256

// A span is the range of sequence numbers from..to, inclusive.
type span struct{ from, to uint64 }

// A gapSet tracks which datagrams of one sender are missing. The zero value expects sequence
// number 0.
type gapSet struct {
	// next is one above the highest known sequence number.
	next uint64
	// spans holds the missing numbers below next. The spans ascend and do not overlap.
	spans []span
}

// reset resets g, so that it expects upto+1 next.
func (g *gapSet) reset(upto uint64) { *g = gapSet{next: upto + 1, spans: g.spans[:0]} }

// noteReceived records the arrival of seq. It reports whether seq is new, and how many
// earlier datagrams it reveals as missing.
func (g *gapSet) noteReceived(seq uint64) (wanted bool, lost uint64) {
	if seq >= g.next {
		lost = g.noteSentUpTo(seq - 1)
		g.next = seq + 1
		return true, lost
	}
	i, found := slices.BinarySearchFunc(g.spans, seq, func(s span, seq uint64) int {
		switch {
		case s.to < seq:
			return -1
		case s.from > seq:
			return 1
		}
		return 0
	})
	if !found {
		return false, 0
	}
	s := &g.spans[i]
	switch {
	case s.from == s.to:
		g.spans = slices.Delete(g.spans, i, i+1)
	case seq == s.from:
		s.from++
	case seq == s.to:
		s.to--
	default:
		right := span{seq + 1, s.to}
		s.to = seq - 1
		g.spans = slices.Insert(g.spans, i+1, right)
	}
	return true, 0
}

// noteSentUpTo records that all datagrams up to highest were sent, and returns how many of
// them are newly known to be missing.
func (g *gapSet) noteSentUpTo(highest uint64) uint64 {
	if highest < g.next {
		return 0
	}
	lost := highest - g.next + 1
	g.spans = append(g.spans, span{g.next, highest})
	g.next = highest + 1
	return lost
}

// dropUpTo closes the gaps up to upto, which a pull covers. It returns how many
// datagrams they held.
func (g *gapSet) dropUpTo(upto uint64) uint64 {
	var n uint64
	keep := g.spans[:0]
	for _, s := range g.spans {
		if cut := min(s.to, upto); cut >= s.from {
			n += cut - s.from + 1
			s.from = cut + 1
		}
		if s.from <= s.to {
			keep = append(keep, s)
		}
	}
	g.spans = keep
	g.next = max(g.next, upto+1)
	return n
}

// hasAllUpTo reports whether all datagrams up to highest have arrived.
func (g *gapSet) hasAllUpTo(highest uint64) bool {
	return g.next > highest && (len(g.spans) == 0 || g.spans[0].from > highest)
}

// hasTooMany reports whether there are more gaps than are worth asking for.
func (g *gapSet) hasTooMany() bool { return len(g.spans) > maxSpans }
