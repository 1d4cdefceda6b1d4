// Package spread has the rules of mode spread. It does no I/O.
//
// Each virtual IP and each next hop has a bucket, and the director that has the bucket open answers ARP
// for the address. So the protocol decides who is fit, and hands the connections over before a planned
// move, as in the other modes on a LAN. But no packet depends on a bucket or on the lease: every
// director forwards what it gets, and two that answer for one address for a moment do no harm.
//
//	deal.go   which director has which address
//	route.go  whether the router uses the next hops
package spread

import (
	"net/netip"
	"slices"

	"saru/internal/deal"
	"saru/membership"
	"saru/partition"
)

// An Address is a virtual address or network, or a next hop.
type Address struct {
	netip.Prefix
	IsNextHop bool
	// Director answers for the address. It is empty while none does.
	Director string
	bucket   int
}

// A Deal lists the virtual addresses and then the next hops, in the order of the configuration.
type Deal []Address

// NewDeal returns a Deal in which no address has a director.
func NewDeal(vips, nextHops []netip.Prefix) (d Deal) {
	all := slices.Concat(vips, nextHops)
	bucketByAddr := deal.FindBuckets(all)
	for i, p := range all {
		d = append(d, Address{Prefix: p, IsNextHop: i >= len(vips), bucket: bucketByAddr[p]})
	}
	return d
}

// Groups returns the buckets that the master must divide evenly. The families are apart, since one
// of them often has most clients. A shared bucket counts for its next hop.
func (d Deal) Groups() deal.Groups {
	groups := make(deal.Groups, 4)
	var grouped partition.Set
	for _, a := range slices.Backward(d) {
		if grouped.Has(a.bucket) {
			continue
		}
		grouped.Add(a.bucket)
		i := 0
		if a.Addr().Is6() {
			i++
		}
		if !a.IsNextHop {
			i += 2
		}
		groups[i] = append(groups[i], a.bucket)
	}
	for _, buckets := range groups {
		slices.Sort(buckets)
	}
	return groups
}

// WithHolders returns a copy of d with the directors that have the buckets open. This director is the
// first of holdings. findOtherAddresses returns nil, unless a director is known to have other addresses
// than this one, as before its reload.
//
// Other addresses may shift the bucket of a common one. So that of the first director by name that has
// the address counts. That director also gets the address if the bucket's holder lacks it.
func (d Deal) WithHolders(holdings []membership.Holding, findOtherAddresses func(director string) []netip.Prefix) Deal {
	var serving []string
	otherBucketsByDirector := map[string]map[netip.Prefix]int{}
	for _, h := range holdings {
		if h.Open.Empty() {
			continue
		}
		serving = append(serving, h.Name)
		if other := findOtherAddresses(h.Name); other != nil {
			otherBucketsByDirector[h.Name] = deal.FindBuckets(other)
		}
	}
	slices.Sort(serving)
	d = slices.Clone(d)
	for i := range d {
		a := &d[i]
		a.Director = ""
		hasAddress := func(director string) bool {
			_, has := otherBucketsByDirector[director][a.Prefix]
			return has || otherBucketsByDirector[director] == nil
		}
		first := slices.IndexFunc(serving, hasAddress)
		if first < 0 {
			continue
		}
		bucket, isOther := otherBucketsByDirector[serving[first]][a.Prefix]
		if !isOther {
			bucket = a.bucket
		}
		for j := range holdings {
			if holdings[j].Open.Has(bucket) {
				a.Director = holdings[j].Name
				break
			}
		}
		if !hasAddress(a.Director) {
			a.Director = serving[first]
		}
	}
	return d
}

// ListAddressesOf returns the addresses for which a director answers.
func (d Deal) ListAddressesOf(director string) (all []netip.Prefix) {
	for _, a := range d {
		if a.Director == director {
			all = append(all, a.Prefix)
		}
	}
	return all
}

func (d Deal) countAddressesOf(director string) (count int) {
	for _, a := range d {
		if a.Director == director {
			count++
		}
	}
	return count
}

// ListNextHopsFor returns the next hops of the family of vip.
func (d Deal) ListNextHopsFor(vip netip.Addr) Deal {
	return slices.DeleteFunc(slices.Clone(d), func(a Address) bool { return !a.IsNextHop || a.Addr().Is4() != vip.Is4() })
}

// HasOtherGained reports whether another director has a bucket open that it was not known to have. This
// director is the first of both lists.
func HasOtherGained(old, next []membership.Holding) bool {
	for _, h := range next[min(1, len(next)):] {
		gained := h.Open
		if i := slices.IndexFunc(old, func(was membership.Holding) bool { return was.Name == h.Name }); i >= 0 {
			gained = gained.Minus(old[i].Open)
		}
		if !gained.Empty() {
			return true
		}
	}
	return false
}
