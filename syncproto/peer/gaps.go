package peer

import "slices"

// maxGapsPerPeer bounds the ranges of missing datagrams that are remembered for one peer. With
// more, its whole table is pulled instead.
const maxGapsPerPeer = 256

// A seqRange is the range of sequence numbers from..to, inclusive.
type seqRange struct{ from, to uint64 }

// A gapSet tracks which datagrams of one sender are missing. The zero value expects sequence
// number 0.
type gapSet struct {
	// nextSeq is one above the highest known sequence number.
	nextSeq uint64
	// missing holds the missing numbers below next. The spans ascend and do not overlap.
	missing []seqRange
}

// reset forgets all missing datagrams, and expects the sequence number upto+1 next.
func (g *gapSet) reset(upto uint64) { *g = gapSet{nextSeq: upto + 1, missing: g.missing[:0]} }

// noteReceived records the arrival of seq. It reports whether seq is new, and how many
// earlier datagrams it reveals as missing.
func (g *gapSet) noteReceived(seq uint64) (wanted bool, lost uint64) {
	if seq >= g.nextSeq {
		lost = g.noteSentUpTo(seq - 1)
		g.nextSeq = seq + 1
		return true, lost
	}
	i, found := slices.BinarySearchFunc(g.missing, seq, func(s seqRange, seq uint64) int {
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
	s := &g.missing[i]
	switch {
	case s.from == s.to:
		g.missing = slices.Delete(g.missing, i, i+1)
	case seq == s.from:
		s.from++
	case seq == s.to:
		s.to--
	default:
		right := seqRange{seq + 1, s.to}
		s.to = seq - 1
		g.missing = slices.Insert(g.missing, i+1, right)
	}
	return true, 0
}

// noteSentUpTo records that all datagrams up to highest were sent, and returns how many of
// them are newly known to be missing.
func (g *gapSet) noteSentUpTo(highest uint64) uint64 {
	if highest < g.nextSeq {
		return 0
	}
	lost := highest - g.nextSeq + 1
	g.missing = append(g.missing, seqRange{g.nextSeq, highest})
	g.nextSeq = highest + 1
	return lost
}

// forgetGapsUpTo stops waiting for the missing datagrams with sequence numbers up to upto,
// because a pull of the whole table covers them. It returns how many those were.
func (g *gapSet) forgetGapsUpTo(upto uint64) uint64 {
	var n uint64
	keep := g.missing[:0]
	for _, s := range g.missing {
		if cut := min(s.to, upto); cut >= s.from {
			n += cut - s.from + 1
			s.from = cut + 1
		}
		if s.from <= s.to {
			keep = append(keep, s)
		}
	}
	g.missing = keep
	g.nextSeq = max(g.nextSeq, upto+1)
	return n
}

// hasAllUpTo reports whether all datagrams up to highest have arrived.
func (g *gapSet) hasAllUpTo(highest uint64) bool {
	return g.nextSeq > highest && (len(g.missing) == 0 || g.missing[0].from > highest)
}

// hasTooManyGaps reports whether there are more gaps than are worth asking for.
func (g *gapSet) hasTooManyGaps() bool { return len(g.missing) > maxGapsPerPeer }
