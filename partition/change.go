package partition

import (
	"cmp"
	"errors"
	"maps"
	"net/netip"
	"slices"
)

// A Change takes a share from one plan to another while it serves; see Stage. It lays the
// plans over each other, so that one lookup finds a flow's division by both. A service on
// which they agree is thus judged once, as without a change.
//
// The filters build their rules from the fields, which are not to be changed.
type Change struct {
	From, To *Divider

	// Pairs are all that occur, each once. The first has the defaults.
	Pairs []Pair

	// These are searched like their namesakes in a Divider, and give a number in Pairs.
	Exact, AnyPort map[Endpoint]int
	Networks       []Network
	Replies        map[ReplyPort]int
}

// A Pair is the division of some flows by each plan. A division is zero for a real
// server's port that its plan does not name: the remote address decides there.
type Pair struct{ From, To Division }

// Differs reports whether the change concerns these flows.
func (p Pair) Differs() bool { return p.From != p.To }

// IdentityChange returns the change from d to itself.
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
	if from.base() != to.base() {
		return nil, errors.New("addresses, buckets and seed cannot change while the share is open")
	}
	if from.Shape() == to.Shape() {
		return to.IdentityChange(), nil
	}
	c := &Change{From: from, To: to, Exact: map[Endpoint]int{}, AnyPort: map[Endpoint]int{}, Replies: map[ReplyPort]int{}}
	c.index(0, 0)
	for _, d := range []*Divider{from, to} {
		for e := range d.Exact {
			c.placeEndpoint(c.Exact, e)
		}
		for e := range d.AnyPort {
			c.placeEndpoint(c.AnyPort, e)
			for _, e.Port = range c.portsAround(Hosts(e.Addr)[0]) {
				c.placeEndpoint(c.Exact, e)
			}
		}
		for r := range d.Replies {
			c.Replies[r] = c.index(from.replyDivision(r), to.replyDivision(r))
		}
	}
	c.placeNetworks()
	return c, nil
}

// Next returns the change that follows c, which is at stage s. The plan from must rule
// alone there, so that a filter opens the same flows when it has prepared the result.
func (c *Change) Next(s Stage, from, to Plan) (*Change, error) {
	next, err := NewChangeFromPlans(from, to)
	if err != nil {
		return nil, err
	}
	shape := next.From.Shape()
	if s != Switched && c.From.Shape() != shape || (s == Switched || s == Both) && c.To.Shape() != shape {
		return nil, errors.New("a change must start from the plan that rules alone")
	}
	return next, nil
}

// NewChangeFromPlans is NewChange for plans that are not checked yet.
func NewChangeFromPlans(from, to Plan) (*Change, error) {
	a, errFrom := NewDivider(from)
	b, errTo := NewDivider(to)
	if err := cmp.Or(errFrom, errTo); err != nil {
		return nil, err
	}
	return NewChange(a, b)
}

// Differs reports whether the change concerns any flow.
func (c *Change) Differs() bool { return slices.ContainsFunc(c.Pairs, Pair.Differs) }

// index returns the number of a pair, given the numbers of its divisions.
func (c *Change) index(from, to int) int {
	p := Pair{c.From.numbered(from), c.To.numbered(to)}
	if !slices.Contains(c.Pairs, p) {
		c.Pairs = append(c.Pairs, p)
	}
	return slices.Index(c.Pairs, p)
}

func (c *Change) placeEndpoint(level map[Endpoint]int, e Endpoint) {
	dst := netip.AddrPortFrom(e.Addr, e.Port)
	level[e] = c.index(c.From.division(e.Proto, dst), c.To.division(e.Proto, dst))
}

// placeNetworks gives each network of either plan entries for all its flows. The longest
// prefix comes first, since it implies all other networks that contain an address.
func (c *Change) placeNetworks() {
	prefixes := map[netip.Prefix]bool{}
	for _, n := range slices.Concat(c.From.Networks, c.To.Networks) {
		prefixes[n.VIP] = true
	}
	longestFirst := func(a, b netip.Prefix) int { return cmp.Or(b.Bits()-a.Bits(), comparePrefixes(a, b)) }
	for _, vip := range slices.SortedFunc(maps.Keys(prefixes), longestFirst) {
		for _, port := range append(c.portsAround(vip), 0) {
			for _, proto := range ProtosWithPorts {
				s := Service{Proto: proto, VIP: vip, Port: port}
				c.Networks = append(c.Networks, Network{s, c.index(c.From.networkDivision(s), c.To.networkDivision(s))})
			}
		}
	}
}

// portsAround returns the ports of the services on networks that contain p. One plan's
// entry for all ports of p must not hide them in the other plan.
func (c *Change) portsAround(p netip.Prefix) (ports []uint16) {
	for _, n := range slices.Concat(c.From.Networks, c.To.Networks) {
		if n.Port != 0 && covers(n.VIP, p) && !slices.Contains(ports, n.Port) {
			ports = append(ports, n.Port)
		}
	}
	return ports
}

func covers(outer, inner netip.Prefix) bool {
	return outer.Bits() <= inner.Bits() && outer.Contains(inner.Addr())
}

// networkDivision returns the number of the division of the first network that covers s.
func (d *Divider) networkDivision(s Service) int {
	for _, n := range d.Networks {
		if (n.Proto == 0 || n.Proto == s.Proto) && (n.Port == 0 || n.Port == s.Port) && covers(n.VIP, s.VIP) {
			return n.Index
		}
	}
	return 0
}

func (d *Divider) replyDivision(r ReplyPort) int {
	if i, ok := d.Replies[r]; ok {
		return i
	}
	return ByAddress
}

// numbered returns the division of a number, or zero for ByAddress.
func (d *Divider) numbered(i int) Division {
	if i == ByAddress {
		return Division{}
	}
	return d.Divisions[i]
}

// base is the shape without all that a Change may alter.
func (d *Divider) base() string {
	bare := Divider{Plan: d.Plan, Divisions: []Division{OutboundDivision}}
	if d.Inside != nil {
		bare.Inside = &Inside{Networks: d.Inside.Networks}
	}
	return bare.Shape()
}
