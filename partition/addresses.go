package partition

import (
	"cmp"
	"net/netip"
	"slices"

	"saru/internal/base/prefix"
)

// WithVIPs returns a plan for other virtual addresses, which divides the addresses that both have
// as p does. It leaves out the services on addresses that have gone, and narrows those on a
// network to what remains of it. The networks of p's services must not overlap.
func (p Plan) WithVIPs(vips []netip.Prefix) Plan {
	var kept, narrowed []Service
	for _, s := range p.Services {
		if slices.ContainsFunc(vips, func(v netip.Prefix) bool { return containsPrefix(v, s.VIP) }) {
			kept = append(kept, s)
			continue
		}
		for _, s.VIP = range prefix.Intersect([]netip.Prefix{s.VIP}, vips) {
			narrowed = append(narrowed, s)
		}
	}
	// A service that had the address to itself came before the network's, and must go on doing so.
	narrowed = slices.DeleteFunc(narrowed, func(n Service) bool {
		return slices.ContainsFunc(kept, func(s Service) bool {
			return s.VIP == n.VIP && cmp.Or(s.Proto, n.Proto) == n.Proto && cmp.Or(s.Port, n.Port) == n.Port
		})
	})
	p.VIPs, p.Services = vips, append(kept, narrowed...)
	return p
}

// AddresslessShape is like Divider.Shape, but leaves out the list of virtual addresses. Two plans
// with the same result divide their common addresses alike. Services may be on any address.
func (p Plan) AddresslessShape() (string, error) {
	p.VIPs = []netip.Prefix{netip.PrefixFrom(netip.IPv4Unspecified(), 0), netip.PrefixFrom(netip.IPv6Unspecified(), 0)}
	d, err := NewDivider(p)
	if err != nil {
		return "", err
	}
	return d.Shape(), nil
}

// dividesCommonVIPsLike reports whether d and o decide the packets alike that both decide.
func (d *Divider) dividesCommonVIPsLike(o *Divider) bool {
	if slices.Equal(d.VIPs, o.VIPs) {
		return d.Shape() == o.Shape()
	}
	common := prefix.Intersect(d.VIPs, o.VIPs)
	a, errA := d.WithVIPs(common).AddresslessShape()
	b, errB := o.WithVIPs(common).AddresslessShape()
	return errA == nil && errB == nil && a == b
}
