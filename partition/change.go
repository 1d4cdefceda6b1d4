package partition

import (
	"cmp"
	"errors"
	"maps"
	"net/netip"
	"slices"
)

// A Change moves a share from one plan to another while the share serves clients; see Stage.
// It merges the lookup tables of both plans, so that one lookup finds a flow's division under
// each. A service on which the plans agree therefore needs only one decision, as it does
// without a change.
//
// The filters build their rules from the fields, which must not be modified.
type Change struct {
	// From is the old plan, and To is the new one.
	From, To *Divider

	// Pairs lists each combination of an old and a new division that some flow has, once.
	// Pairs[0] holds the two plans' default divisions.
	Pairs []Pair

	// These tables find a flow's entry in Pairs: their values are indexes into it. They are
	// searched in the same order as the Divider's fields of the same names.
	Exact, AnyPort map[Endpoint]int
	Networks       []Network
	Replies        map[ReplyPort]int
}

// A Pair holds the division of some flows under the old plan and under the new one. If a plan
// does not list a real server's port, its division is zero, and the remote address decides the
// bucket.
type Pair struct{ From, To Division }

// Differs reports whether the two plans divide these flows differently.
func (p Pair) Differs() bool { return p.From != p.To }

// IdentityChange returns a Change whose old and new plan are both d. The filters always build
// their rules from a Change, and use this one while the plan is not changing.
func (d *Divider) IdentityChange() *Change {
	c := &Change{From: d, To: d, Exact: d.Exact, AnyPort: d.AnyPort, Networks: d.Networks, Replies: d.Replies}
	for _, division := range d.Divisions {
		c.Pairs = append(c.Pairs, Pair{division, division})
	}
	return c
}

// NewChange returns the change between two plans. They may differ only in Default,
// Services and Inside.Replies.
func NewChange(from, to *Divider) (*Change, error) {
	if from.immutableShape() != to.immutableShape() {
		return nil, errors.New("addresses, buckets and seed cannot change while the share is open")
	}
	if from.Shape() == to.Shape() {
		return to.IdentityChange(), nil
	}
	c := &Change{From: from, To: to, Exact: map[Endpoint]int{}, AnyPort: map[Endpoint]int{}, Replies: map[ReplyPort]int{}}
	c.findOrAddPair(0, 0)
	for _, d := range []*Divider{from, to} {
		for e := range d.Exact {
			c.addEndpoint(c.Exact, e)
		}
		for e := range d.AnyPort {
			c.addEndpoint(c.AnyPort, e)
			for _, e.Port = range c.portsOfEnclosingNetworks(Hosts(e.Addr)[0]) {
				c.addEndpoint(c.Exact, e)
			}
		}
		for r := range d.Replies {
			c.Replies[r] = c.findOrAddPair(from.replyDivisionIndex(r), to.replyDivisionIndex(r))
		}
	}
	c.mergeNetworks()
	return c, nil
}

// Next returns the change between the plans from and to, for a filter that is at stage s of
// the change c. It fails unless from is the only plan that decides new flows at that stage,
// because preparing the new change must not alter which flows the filter admits. Only virtual
// addresses may be added and removed: see Plan.WithVIPs.
func (c *Change) Next(s Stage, from, to Plan) (*Change, error) {
	next, err := NewChangeFromPlans(from, to)
	if err != nil {
		return nil, err
	}
	differsFromOld := s != Switched && !c.From.dividesCommonVIPsLike(next.From)
	differsFromNew := (s == Switched || s == Both) && !c.To.dividesCommonVIPsLike(next.From)
	if differsFromOld || differsFromNew {
		return nil, errors.New("a change must start from the plan that rules alone")
	}
	return next, nil
}

// NewChangeFromPlans checks two plans, and returns the change between them. See NewChange.
func NewChangeFromPlans(from, to Plan) (*Change, error) {
	a, errFrom := NewDivider(from)
	b, errTo := NewDivider(to)
	if err := cmp.Or(errFrom, errTo); err != nil {
		return nil, err
	}
	return NewChange(a, b)
}

// Differs reports whether the two plans divide any flow differently.
func (c *Change) Differs() bool { return slices.ContainsFunc(c.Pairs, Pair.Differs) }

// findOrAddPair returns the index in c.Pairs of the pair with the given division indexes. It adds
// the pair if it is new.
func (c *Change) findOrAddPair(from, to int) int {
	p := Pair{c.From.divisionAt(from), c.To.divisionAt(to)}
	if !slices.Contains(c.Pairs, p) {
		c.Pairs = append(c.Pairs, p)
	}
	return slices.Index(c.Pairs, p)
}

func (c *Change) addEndpoint(table map[Endpoint]int, e Endpoint) {
	dst := netip.AddrPortFrom(e.Addr, e.Port)
	table[e] = c.findOrAddPair(c.From.divisionIndex(e.Proto, dst), c.To.divisionIndex(e.Proto, dst))
}

// mergeNetworks fills c.Networks from the services that either plan has on networks of virtual
// addresses. Each network gets entries for all its protocols and ports. The longest prefix
// comes first, because the longest match determines which other networks contain an address.
func (c *Change) mergeNetworks() {
	prefixes := map[netip.Prefix]bool{}
	for _, n := range slices.Concat(c.From.Networks, c.To.Networks) {
		prefixes[n.VIP] = true
	}
	longestFirst := func(a, b netip.Prefix) int { return cmp.Or(b.Bits()-a.Bits(), comparePrefixes(a, b)) }
	for _, vip := range slices.SortedFunc(maps.Keys(prefixes), longestFirst) {
		for _, port := range append(c.portsOfEnclosingNetworks(vip), 0) {
			for _, proto := range ProtosWithPorts {
				s := Service{Proto: proto, VIP: vip, Port: port}
				c.Networks = append(c.Networks, Network{s, c.findOrAddPair(c.From.networkDivisionIndex(s), c.To.networkDivisionIndex(s))})
			}
		}
	}
}

// portsOfEnclosingNetworks returns the ports of the services on networks that contain p. These
// ports need entries of their own, or one plan's entry for all ports of p would hide the other
// plan's services.
func (c *Change) portsOfEnclosingNetworks(p netip.Prefix) (ports []uint16) {
	for _, n := range slices.Concat(c.From.Networks, c.To.Networks) {
		if n.Port != 0 && containsPrefix(n.VIP, p) && !slices.Contains(ports, n.Port) {
			ports = append(ports, n.Port)
		}
	}
	return ports
}

func containsPrefix(outer, inner netip.Prefix) bool {
	return outer.Bits() <= inner.Bits() && outer.Contains(inner.Addr())
}

// networkDivisionIndex returns the index in d.Divisions of the first entry of d.Networks that
// covers all of the service s. If there is none, it returns 0, the index of the default
// division.
func (d *Divider) networkDivisionIndex(s Service) int {
	for _, n := range d.Networks {
		if n.coversPort(s.Proto, s.Port) && containsPrefix(n.VIP, s.VIP) {
			return n.Index
		}
	}
	return 0
}

func (d *Divider) replyDivisionIndex(r ReplyPort) int {
	if i, ok := d.Replies[r]; ok {
		return i
	}
	return ByAddress
}

// divisionAt returns d.Divisions[i], or the zero Division for ByAddress.
func (d *Divider) divisionAt(i int) Division {
	if i == ByAddress {
		return Division{}
	}
	return d.Divisions[i]
}

// immutableShape is like Shape, but describes only the settings that no Change may alter: the
// virtual addresses, the number of buckets, the seed, and the real servers' networks.
func (d *Divider) immutableShape() string {
	bare := Divider{Plan: d.Plan, Divisions: []Division{OutboundDivision}}
	if d.Inside != nil {
		bare.Inside = &Inside{Networks: d.Inside.Networks}
	}
	return bare.Shape()
}
