// Package prefix finds networks by an address in them.
package prefix

import (
	"net/netip"
	"slices"
)

// A Map has a value for each of its networks. A look-up costs the same however
// many networks there are: it grows only with the number of different prefix
// lengths. The zero Map is empty. Reading is safe for concurrent use.
type Map[T any] struct {
	v4, v6 []length[T] // the longest prefixes first
}

// A length has the networks whose prefixes are bits long, by their address.
type length[T any] struct {
	bits   int
	values map[netip.Addr]T
}

func (m *Map[T]) family(a netip.Addr) *[]length[T] {
	if a.Is4() {
		return &m.v4
	}
	return &m.v6
}

// Set gives the network p the value v. A p that is not valid is ignored.
func (m *Map[T]) Set(p netip.Prefix, v T) {
	if !p.IsValid() {
		return
	}
	all := m.family(p.Addr())
	i, found := slices.BinarySearchFunc(*all, p.Bits(), func(l length[T], bits int) int { return bits - l.bits })
	if !found {
		*all = slices.Insert(*all, i, length[T]{p.Bits(), map[netip.Addr]T{}})
	}
	(*all)[i].values[p.Masked().Addr()] = v
}

// Get returns the value of the smallest network that a is in, as
// netip.Prefix.Contains has it: an address with a zone is in none, and an
// IPv4-mapped one is an IPv6 address. It does not allocate.
func (m *Map[T]) Get(a netip.Addr) (v T, ok bool) {
	m.ContainsFunc(a, func(found T) bool { v, ok = found, true; return true })
	return v, ok
}

// ContainsFunc reports whether is holds for the value of one of the networks that a is in.
// It asks for the smallest first.
func (m *Map[T]) ContainsFunc(a netip.Addr, is func(T) bool) bool {
	if a.Zone() != "" {
		return false
	}
	for _, l := range *m.family(a) {
		network := a
		if l.bits < a.BitLen() {
			p, err := a.Prefix(l.bits)
			if err != nil {
				break
			}
			network = p.Addr()
		}
		if v, there := l.values[network]; there && is(v) {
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
