// Package prefix implements longest prefix matching on IP addresses.
package prefix

import (
	"net/netip"
	"slices"
)

// A Map maps networks to values. The cost of a lookup grows with the number of distinct prefix
// lengths, and not with the number of networks. The zero Map is empty. Concurrent lookups are
// safe.
type Map[T any] struct {
	// v4 and v6 are sorted by prefix length, longest first.
	v4, v6 []lengthGroup[T]
}

// A lengthGroup holds the networks that have one prefix length, keyed by network address.
type lengthGroup[T any] struct {
	bits   int
	values map[netip.Addr]T
}

func (m *Map[T]) groupsFor(a netip.Addr) *[]lengthGroup[T] {
	if a.Is4() {
		return &m.v4
	}
	return &m.v6
}

// Set maps the network p to v. It ignores an invalid p.
func (m *Map[T]) Set(p netip.Prefix, v T) {
	if !p.IsValid() {
		return
	}
	all := m.groupsFor(p.Addr())
	i, found := slices.BinarySearchFunc(*all, p.Bits(), func(l lengthGroup[T], bits int) int { return bits - l.bits })
	if !found {
		*all = slices.Insert(*all, i, lengthGroup[T]{p.Bits(), map[netip.Addr]T{}})
	}
	(*all)[i].values[p.Masked().Addr()] = v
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
	for _, l := range *m.groupsFor(a) {
		network := a
		if l.bits < a.BitLen() {
			p, err := a.Prefix(l.bits)
			if err != nil {
				break
			}
			network = p.Addr()
		}
		if v, there := l.values[network]; there && match(v) {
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
