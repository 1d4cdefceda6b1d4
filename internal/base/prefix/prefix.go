// Package prefix matches IP addresses by their longest prefix, and computes with networks.
package prefix

import (
	"net/netip"
	"slices"
)

// A Map maps networks to values. The cost of a lookup grows with the number of distinct prefix
// lengths, and not with the number of networks. The zero Map is empty. Concurrent lookups are
// safe.
type Map[T any] struct {
	// v4Groups and v6Groups hold each family's networks, sorted by prefix length, longest
	// first.
	v4Groups, v6Groups []prefixLenGroup[T]
}

// A prefixLenGroup holds the networks that have one prefix length, keyed by network address.
type prefixLenGroup[T any] struct {
	prefixLen      int
	valueByNetwork map[netip.Addr]T
}

func (m *Map[T]) groupsOfFamily(a netip.Addr) *[]prefixLenGroup[T] {
	if a.Is4() {
		return &m.v4Groups
	}
	return &m.v6Groups
}

// Set maps the network p to v. It ignores an invalid p.
func (m *Map[T]) Set(p netip.Prefix, v T) {
	if !p.IsValid() {
		return
	}
	all := m.groupsOfFamily(p.Addr())
	i, found := slices.BinarySearchFunc(*all, p.Bits(), func(l prefixLenGroup[T], bits int) int { return bits - l.prefixLen })
	if !found {
		*all = slices.Insert(*all, i, prefixLenGroup[T]{p.Bits(), map[netip.Addr]T{}})
	}
	(*all)[i].valueByNetwork[p.Masked().Addr()] = v
}

// Get returns the value of the longest prefix that contains a. As in netip.Prefix.Contains, an
// address with a zone is in no network, and an IPv4-mapped address counts as IPv6. Get does
// not allocate.
func (m *Map[T]) Get(a netip.Addr) (v T, ok bool) {
	m.ContainsFunc(a, func(found T) bool { v, ok = found, true; return true })
	return v, ok
}

// ContainsFunc reports whether a is in a network whose value satisfies match. It tries the
// longest prefix first.
func (m *Map[T]) ContainsFunc(a netip.Addr, match func(T) bool) bool {
	if a.Zone() != "" {
		return false
	}
	for _, l := range *m.groupsOfFamily(a) {
		network := a
		if l.prefixLen < a.BitLen() {
			p, err := a.Prefix(l.prefixLen)
			if err != nil {
				break
			}
			network = p.Addr()
		}
		if v, there := l.valueByNetwork[network]; there && match(v) {
			return true
		}
	}
	return false
}

// Contains reports whether a is in one of the networks.
func (m *Map[T]) Contains(a netip.Addr) bool {
	_, ok := m.Get(a)
	return ok
}

// LastAddr returns the highest address of a network.
func LastAddr(p netip.Prefix) netip.Addr {
	b := p.Addr().AsSlice()
	for bit := p.Bits(); bit < len(b)*8; bit++ {
		b[bit/8] |= 0x80 >> (bit % 8)
	}
	a, _ := netip.AddrFromSlice(b)
	return a
}

// Format returns a network as text, and a single address without its prefix length.
func Format(p netip.Prefix) string {
	if p.IsSingleIP() {
		return p.Addr().String()
	}
	return p.String()
}
