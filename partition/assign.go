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
	index := make(map[string]*memberQuota, len(quotas))
	for i := range quotas {
		index[quotas[i].name] = &quotas[i]
	}
	for b, name := range prev {
		if s := index[name]; s != nil && s.bucketsDue > 0 {
			owners[b] = name
			s.bucketsDue--
		}
	}
	taker := 0
	for b := range owners {
		if owners[b] != "" {
			continue
		}
		for quotas[taker].bucketsDue == 0 {
			taker++
		}
		owners[b] = quotas[taker].name
		quotas[taker].bucketsDue--
	}
	return owners
}

// A memberQuota is the number of buckets that one member gets.
type memberQuota struct {
	name string
	// bucketsDue is how many buckets the member gets. Assign counts it down as it hands them
	// out.
	bucketsDue int
	// previousBuckets is how many buckets the member has in the previous assignment.
	previousBuckets int
	// roundingRemainder is the fraction of a bucket that rounding down cut off, in units of
	// 1/total weight.
	roundingRemainder int
}

// computeQuotas returns each member's quota, sorted by name. Rounding down leaves some buckets
// over, and no member gets more than one of them. They go first to members that already have
// more than their rounded quota, which saves moves, and then to those with the largest
// remainders (Hamilton's method). A member without a remainder gets none.
func computeQuotas(prev []string, members []Member, buckets int) []memberQuota {
	total := 0
	for _, m := range members {
		total += m.clampedWeight()
	}
	quotas := make([]memberQuota, len(members))
	index := make(map[string]*memberQuota, len(members))
	left := buckets
	for i, m := range members {
		exact := buckets * m.clampedWeight()
		quotas[i] = memberQuota{name: m.Name, bucketsDue: exact / total, roundingRemainder: exact % total}
		index[m.Name] = &quotas[i]
		left -= exact / total
	}
	for _, name := range prev {
		if s := index[name]; s != nil {
			s.previousBuckets++
		}
	}
	slices.SortFunc(quotas, func(a, b memberQuota) int {
		return cmp.Or(
			-cmp.Compare(leftoverBucketPriority(a), leftoverBucketPriority(b)),
			-cmp.Compare(a.roundingRemainder, b.roundingRemainder),
			cmp.Compare(a.name, b.name),
		)
	})
	for i := range left {
		quotas[i].bucketsDue++
	}
	slices.SortFunc(quotas, func(a, b memberQuota) int { return cmp.Compare(a.name, b.name) })
	return quotas
}

// leftoverBucketPriority ranks the members for the buckets that are left over when all quotas are
// rounded down. The member with the highest rank gets one first.
func leftoverBucketPriority(s memberQuota) int {
	switch {
	case s.roundingRemainder == 0:
		return 0
	case s.previousBuckets > s.bucketsDue:
		return 2
	}
	return 1
}
