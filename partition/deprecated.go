package partition

import "net/netip"

// Later is the class of fragments.
//
// Deprecated: Use Fragment.
const Later = Fragment

// Ported lists the protocols that have ports.
//
// Deprecated: Use ProtosWithPorts.
var Ported = ProtosWithPorts

// Neighbours holds the first and the last ICMPv6 type of neighbour discovery.
//
// Deprecated: Use NeighbourDiscoveryTypes.
var Neighbours = NeighbourDiscoveryTypes

// Outward divides the flows that real servers open themselves.
//
// Deprecated: Use OutboundDivision.
var Outward = OutboundDivision

// Between checks two plans and returns the change between them.
//
// Deprecated: Use NewChangeFromPlans.
func Between(from, to Plan) (*Change, error) { return NewChangeFromPlans(from, to) }

// Steady returns the change from d to itself.
//
// Deprecated: Use IdentityChange.
func (d *Divider) Steady() *Change { return d.IdentityChange() }

// WhyOf returns the reason why a service has a division.
//
// Deprecated: Use ReasonForDivision.
func (d *Divider) WhyOf(proto uint8, vip netip.AddrPort, has Division) string {
	return d.ReasonForDivision(proto, vip, has)
}

// Judge returns a director's verdict on a packet during the change.
//
// Deprecated: Use Decide.
func (c *Change) Judge(p *Packet, s Stage, open, rest *Set) Verdict {
	return c.Decide(p, s, open, rest)
}
