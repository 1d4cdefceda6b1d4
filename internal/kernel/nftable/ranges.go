package nftable

import (
	"net/netip"
	"slices"

	"github.com/google/nftables"

	"saru/internal/base/prefix"
)

// A Range is the addresses from first to last, inclusive. Interval sets consist of ranges.
type Range struct{ first, last netip.Addr }

func rangeOf(p netip.Prefix) Range { return Range{p.Masked().Addr(), prefix.LastAddr(p)} }

// mergeRanges sorts ranges of one family, and joins those that overlap or touch, since the
// kernel refuses overlaps. It modifies its argument.
func mergeRanges(all []Range) (merged []Range) {
	slices.SortFunc(all, func(a, b Range) int { return a.first.Compare(b.first) })
	for _, r := range all {
		n := len(merged) - 1
		switch {
		case n < 0 || merged[n].last.Less(r.first.Prev()):
			merged = append(merged, r)
		case merged[n].last.Less(r.last):
			merged[n].last = r.last
		}
	}
	return merged
}

// RangesOfFamily returns the merged ranges of the IPv4 or the IPv6 networks.
func RangesOfFamily(networks []netip.Prefix, is4 bool) (all []Range) {
	for _, p := range networks {
		if p.Addr().Is4() == is4 {
			all = append(all, rangeOf(p))
		}
	}
	return mergeRanges(all)
}

// RangesContain reports whether one of the merged ranges contains a.
func RangesContain(merged []Range, a netip.Addr) bool {
	i, _ := slices.BinarySearchFunc(merged, a, func(r Range, a netip.Addr) int { return r.last.Compare(a) })
	return i < len(merged) && !a.Less(merged[i].first)
}

// RangeElements returns merged ranges as the elements of an interval set. An interval ends before
// its second element, and has none if it reaches the highest address.
func RangeElements(merged []Range) (all []nftables.SetElement) {
	for _, r := range merged {
		all = append(all, nftables.SetElement{Key: r.first.AsSlice()})
		if end := r.last.Next(); end.IsValid() {
			all = append(all, nftables.SetElement{Key: end.AsSlice(), IntervalEnd: true})
		}
	}
	return all
}
