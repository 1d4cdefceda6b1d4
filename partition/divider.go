package partition

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"saru/internal/base/prefix"
)

// An Endpoint is the protocol, address and port of a service. Port 0 stands for all ports.
type Endpoint struct {
	Proto uint8
	Addr  netip.Addr
	Port  uint16
}

// A Divider is a checked Plan with lookup tables for deciding packets. The filters build their
// rules from its fields, which must not be modified.
type Divider struct {
	Plan

	// Divisions lists each division of the plan once. Divisions[0] is the default.
	Divisions []Division

	// Exact, AnyPort and Networks map a flow to an index into Divisions. The flow's protocol
	// and destination are looked up in Exact, then without the port in AnyPort. If both miss,
	// the first match in Networks applies, or else index 0.
	Exact    map[Endpoint]int
	AnyPort  map[Endpoint]int
	Networks []Network

	// Replies maps a real server's source port to an index into Divisions.
	Replies map[ReplyPort]int

	vips prefix.Map[struct{}]
	// serviceIndexByEndpoint holds indexes into Services, for the services on a single
	// address. A service for all protocols has one entry with protocol 0, whereas in Exact it
	// has one for each protocol.
	serviceIndexByEndpoint map[Endpoint]int
}

// A Network is a service on a network of virtual addresses.
type Network struct {
	Service
	// Index is the position of the service's division in Divider.Divisions, or in
	// Change.Pairs.
	Index int
}

// coversPort reports whether the service has a protocol and a port. Its 0 stands for all.
func (n *Network) coversPort(proto uint8, port uint16) bool {
	return (n.Proto == 0 || n.Proto == proto) && (n.Port == 0 || n.Port == port)
}

// NewDivider checks a plan and builds its lookup tables. An error names the invalid value and
// the valid ones.
func NewDivider(p Plan) (*Divider, error) {
	p.VIPs, p.Services = slices.Clone(p.VIPs), slices.Clone(p.Services)
	if err := p.check(); err != nil {
		return nil, err
	}
	d := &Divider{
		Plan: p, Exact: make(map[Endpoint]int), AnyPort: make(map[Endpoint]int), serviceIndexByEndpoint: make(map[Endpoint]int),
	}
	for _, v := range d.VIPs {
		d.vips.Set(v, struct{}{})
	}
	d.findOrAddDivision(p.Default)
	// Sort the most specific services first, since the first entry for a key wins.
	slices.SortStableFunc(d.Services, func(a, b Service) int {
		return cmp.Or(
			-cmp.Compare(a.VIP.Bits(), b.VIP.Bits()),
			-cmp.Compare(min(a.Port, 1), min(b.Port, 1)),
			-cmp.Compare(min(a.Proto, 1), min(b.Proto, 1)),
		)
	})
	for i, s := range d.Services {
		d.indexService(s, d.findOrAddDivision(s.Division))
		if e := (Endpoint{Proto: s.Proto, Addr: s.VIP.Addr(), Port: s.Port}); s.VIP.IsSingleIP() {
			if _, taken := d.serviceIndexByEndpoint[e]; !taken {
				d.serviceIndexByEndpoint[e] = i
			}
		}
	}
	if p.Inside != nil {
		d.Replies = make(map[ReplyPort]int)
		for _, r := range p.Inside.Replies {
			d.Replies[ReplyPort{r.Proto, r.Port}] = d.findOrAddDivision(r.Division)
		}
	}
	return d, nil
}

// findOrAddDivision returns the index of a division in d.Divisions, and adds the division if it
// is new. It first clears netmasks that have no effect.
func (d *Divider) findOrAddDivision(want Division) int {
	if want.Sense&SrcAddr == 0 || want.Bits4 == 32 {
		want.Bits4 = 0
	}
	if want.Sense&SrcAddr == 0 || want.Bits6 == 128 {
		want.Bits6 = 0
	}
	if i := slices.Index(d.Divisions, want); i >= 0 {
		return i
	}
	d.Divisions = append(d.Divisions, want)
	return len(d.Divisions) - 1
}

// indexService enters a service into the lookup table Exact, AnyPort or Networks, with the
// index of its division. It does not replace the entry of a more specific service.
func (d *Divider) indexService(s Service, index int) {
	if !s.VIP.IsSingleIP() {
		n := Network{Service: s, Index: index}
		if !slices.ContainsFunc(d.Networks, func(m Network) bool { return compareNetworks(m, n) == 0 }) {
			d.Networks = append(d.Networks, n)
		}
		return
	}
	protos := []uint8{s.Proto}
	if s.Proto == 0 {
		protos = ProtosWithPorts
	}
	to := d.Exact
	if s.Port == 0 {
		to = d.AnyPort
	}
	for _, proto := range protos {
		e := Endpoint{Proto: proto, Addr: s.VIP.Addr(), Port: s.Port}
		if _, taken := to[e]; !taken {
			to[e] = index
		}
	}
}

// divisionIndex returns the index in d.Divisions for a flow to dst.
func (d *Divider) divisionIndex(proto uint8, dst netip.AddrPort) int {
	e := Endpoint{Proto: proto, Addr: dst.Addr(), Port: dst.Port()}
	if i, ok := d.Exact[e]; ok {
		return i
	}
	e.Port = 0
	if i, ok := d.AnyPort[e]; ok {
		return i
	}
	for i := range d.Networks {
		n := &d.Networks[i]
		if n.coversPort(proto, dst.Port()) && n.VIP.Contains(dst.Addr()) {
			return n.Index
		}
	}
	return 0
}

// Shape returns a text that is equal for two plans if they decide every packet alike, and
// differs otherwise. Directors compare it before they divide a share. It contains the seed, so
// reveal only a hash of it.
func (d *Divider) Shape() string {
	var b strings.Builder
	vips := slices.Clone(d.VIPs)
	slices.SortFunc(vips, comparePrefixes)
	fmt.Fprintf(&b, "%v %d %d", vips, d.Buckets, d.Seed)
	fmt.Fprintf(&b, "; %v", d.Divisions[0])
	for _, flows := range []map[Endpoint]int{d.Exact, d.AnyPort} {
		services := slices.SortedFunc(maps.Keys(flows), func(x, y Endpoint) int {
			return cmp.Or(x.Addr.Compare(y.Addr), cmp.Compare(x.Proto, y.Proto), cmp.Compare(x.Port, y.Port))
		})
		for _, e := range services {
			fmt.Fprintf(&b, "; %d %v %d %v", e.Proto, e.Addr, e.Port, d.Divisions[flows[e]])
		}
	}
	for _, n := range slices.SortedFunc(slices.Values(d.Networks), compareNetworks) {
		fmt.Fprintf(&b, "; %v %v", n.Service, n.Division)
	}
	b.WriteString(d.Inside.shape())
	return b.String()
}

func comparePrefixes(a, b netip.Prefix) int {
	return cmp.Or(a.Addr().Compare(b.Addr()), cmp.Compare(a.Bits(), b.Bits()))
}

func compareNetworks(a, b Network) int {
	return cmp.Or(comparePrefixes(a.VIP, b.VIP), cmp.Compare(a.Proto, b.Proto), cmp.Compare(a.Port, b.Port))
}

// IsVIP reports whether a is a virtual address of the plan. Its cost does not grow with the
// number of addresses, so it can be called for each packet.
func (d *Divider) IsVIP(a netip.Addr) bool { return d.vips.Contains(a) }
