package prefix

import (
	"net/netip"
	"slices"
)

// Intersect returns the networks that hold the addresses which are both in a and in b. The
// networks within each list must not overlap.
func Intersect(a, b []netip.Prefix) (common []netip.Prefix) {
	for _, x := range a {
		for _, y := range b {
			switch {
			case !x.Overlaps(y):
			case x.Bits() >= y.Bits():
				common = append(common, x)
			default:
				common = append(common, y)
			}
		}
	}
	return common
}

// Union returns the networks that hold the addresses which are in a or in b. The networks within
// each list must not overlap, and those of the result do not.
func Union(a, b []netip.Prefix) []netip.Prefix {
	var all []netip.Prefix
	for _, x := range a {
		if !slices.ContainsFunc(b, func(y netip.Prefix) bool { return y.Bits() < x.Bits() && y.Overlaps(x) }) {
			all = append(all, x)
		}
	}
	for _, y := range b {
		if !slices.ContainsFunc(a, func(x netip.Prefix) bool { return x.Bits() <= y.Bits() && x.Overlaps(y) }) {
			all = append(all, y)
		}
	}
	return all
}
