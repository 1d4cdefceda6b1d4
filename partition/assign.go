package partition

import (
	"cmp"
	"slices"
)

// A Member is a director among which Assign divides the buckets.
type Member struct {
	// Name is unique among the members, and not empty.
	Name string
	// Weight is the member's relative part of the buckets. It is clamped to the range from 1
	// to MaxWeight.
	Weight int
}

// MaxWeight is the largest weight of a Member.
const MaxWeight = 1000

func (m Member) clampedWeight() int { return min(max(m.Weight, 1), MaxWeight) }

// Assign returns the name of each bucket's owner.
//
// Each member gets buckets*weight/total buckets, rounded down or up. Among all such
// assignments, Assign returns one that takes the fewest buckets from their owners in prev. So
// it is stable: if prev is its own result for the same members, nothing moves. The order of
// the members does not matter.
//
// prev may be nil, and may name members that have left. It is ignored if its length differs
// from buckets. Without members every owner is "".
func Assign(prev []string, members []Member, buckets int) []string {
	owners := make([]string, buckets)
	if len(members) == 0 {
		return owners
	}
	if len(prev) != buckets {
		prev = nil
	}
	quotas := computeQuotas(prev, members, buckets)

	// Each member keeps its buckets, up to its quota. The other buckets go to the members that
	// are below their quota, in the order of their names.
	index := make(map[string]*quota, len(quotas))
	for i := range quotas {
		index[quotas[i].name] = &quotas[i]
	}
	for b, name := range prev {
		if s := index[name]; s != nil && s.want > 0 {
			owners[b] = name
			s.want--
		}
	}
	taker := 0
	for b := range owners {
		if owners[b] != "" {
			continue
		}
		for quotas[taker].want == 0 {
			taker++
		}
		owners[b] = quotas[taker].name
		quotas[taker].want--
	}
	return owners
}

// A quota is the number of buckets that one member gets.
type quota struct {
	name string
	// want is how many buckets the member gets. Assign counts it down.
	want int
	// previous is how many buckets the member has in the previous assignment.
	previous int
	// remainder is the fraction that rounding down cut off, in units of 1/total weight.
	remainder int
}

// computeQuotas returns each member's quota, sorted by name. Rounding down leaves some buckets
// over, and no member gets more than one of them. They go first to members that already have
// more than their rounded quota, which saves moves, and then to those with the largest
// remainders (Hamilton's method). A member without a remainder gets none.
func computeQuotas(prev []string, members []Member, buckets int) []quota {
	total := 0
	for _, m := range members {
		total += m.clampedWeight()
	}
	quotas := make([]quota, len(members))
	index := make(map[string]*quota, len(members))
	left := buckets
	for i, m := range members {
		exact := buckets * m.clampedWeight()
		quotas[i] = quota{name: m.Name, want: exact / total, remainder: exact % total}
		index[m.Name] = &quotas[i]
		left -= exact / total
	}
	for _, name := range prev {
		if s := index[name]; s != nil {
			s.previous++
		}
	}
	slices.SortFunc(quotas, func(a, b quota) int {
		return cmp.Or(
			-cmp.Compare(leftoverPriority(a), leftoverPriority(b)),
			-cmp.Compare(a.remainder, b.remainder),
			cmp.Compare(a.name, b.name),
		)
	})
	for i := range left {
		quotas[i].want++
	}
	slices.SortFunc(quotas, func(a, b quota) int { return cmp.Compare(a.name, b.name) })
	return quotas
}

// leftoverPriority ranks a member's claim to a bucket that rounding left over. The highest
// wins.
func leftoverPriority(s quota) int {
	switch {
	case s.remainder == 0:
		return 0
	case s.previous > s.want:
		return 2
	}
	return 1
}
