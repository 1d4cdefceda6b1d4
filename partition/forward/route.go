package forward

import (
	"bytes"
	"slices"

	"saru/partition"
	"saru/partition/nft"
)

// A Director is a director's MAC and buckets.
type Director struct {
	MAC nft.MAC
	// Open has the buckets in which the director admits new flows.
	Open partition.Set
	// Rest has the buckets in which it admits established flows, and contains Open.
	Rest partition.Set
}

// RoutesOf computes a director's routes from its own buckets and those of its peers.
// If two peers claim a bucket, the lower MAC wins; their leases soon end that
// conflict.
//
// A bucket's established flows go to the director that has the bucket open, or else to one
// that has it in Rest. If the bucket is in Rest here and open elsewhere, it is moving, and
// both directors get these flows.
func RoutesOf(open, rest partition.Set, others []Director) nft.Routes {
	others = slices.Clone(others)
	slices.SortFunc(others, func(a, b Director) int { return bytes.Compare(a.MAC[:], b.MAC[:]) })
	if len(others) > nft.MaxPeers {
		others = others[:nft.MaxPeers]
	}
	r := nft.Routes{Open: map[int]nft.MAC{}, Rest: map[int]nft.MAC{}, Held: open.Union(rest)}
	for i := len(others) - 1; i >= 0; i-- {
		o := &others[i]
		r.All = append([]nft.MAC{o.MAC}, r.All...)
		restElsewhere := o.Rest.Minus(r.Held)
		for b := range restElsewhere.All() {
			r.Rest[b] = o.MAC
		}
	}
	for i := len(others) - 1; i >= 0; i-- {
		opens := others[i].Open.Minus(open)
		for b := range opens.All() {
			r.Open[b], r.Rest[b] = others[i].MAC, others[i].MAC
		}
	}
	return r
}
