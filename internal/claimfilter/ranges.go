package claimfilter

import (
	"bytes"
	"net/netip"
	"slices"

	"github.com/google/nftables"
)

// An addrRange is the addresses from first to last, inclusive.
type addrRange struct{ first, last netip.Addr }

func rangeOf(p netip.Prefix) addrRange {
	last := p.Addr().AsSlice()
	for bit := p.Bits(); bit < 8*len(last); bit++ {
		last[bit/8] |= 0x80 >> (bit % 8)
	}
	a, _ := netip.AddrFromSlice(last)
	return addrRange{p.Masked().Addr(), a}
}

// mergeRanges sorts ranges of one family, and joins those that overlap or touch, since the
// kernel refuses overlaps. It modifies its argument.
func mergeRanges(all []addrRange) (merged []addrRange) {
	slices.SortFunc(all, func(a, b addrRange) int { return a.first.Compare(b.first) })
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

// rangesOfFamily returns the merged ranges of the IPv4 or the IPv6 networks.
func rangesOfFamily(networks []netip.Prefix, is4 bool) (all []addrRange) {
	for _, p := range networks {
		if p.Addr().Is4() == is4 {
			all = append(all, rangeOf(p))
		}
	}
	return mergeRanges(all)
}

// rangesContain reports whether one of the merged ranges contains a.
func rangesContain(merged []addrRange, a netip.Addr) bool {
	i, _ := slices.BinarySearchFunc(merged, a, func(r addrRange, a netip.Addr) int { return r.last.Compare(a) })
	return i < len(merged) && !a.Less(merged[i].first)
}

// elementsOf returns merged ranges as the elements of an interval set. An interval ends before
// its second element, and has none if it reaches the highest address.
func elementsOf(merged []addrRange) (all []nftables.SetElement) {
	for _, r := range merged {
		all = append(all, nftables.SetElement{Key: r.first.AsSlice()})
		if end := r.last.Next(); end.IsValid() {
			all = append(all, nftables.SetElement{Key: end.AsSlice(), IntervalEnd: true})
		}
	}
	return all
}

// rangesOf is the inverse of elementsOf, for elements in any order. It modifies its argument.
func rangesOf(elements []nftables.SetElement) (all []addrRange) {
	slices.SortFunc(elements, func(a, b nftables.SetElement) int {
		if order := bytes.Compare(a.Key, b.Key); order != 0 || a.IntervalEnd == b.IntervalEnd {
			return order
		}
		if a.IntervalEnd {
			return -1
		}
		return 1
	})
	for _, e := range elements {
		switch a, ok := netip.AddrFromSlice(e.Key); {
		case !ok:
		case !e.IntervalEnd:
			all = append(all, addrRange{a, rangeOf(netip.PrefixFrom(a, 0)).last})
		case len(all) > 0:
			all[len(all)-1].last = a.Prev()
		}
	}
	return mergeRanges(all)
}
