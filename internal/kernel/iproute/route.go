package iproute

import (
	"cmp"
	"errors"
	"math"
	"net/netip"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// A Route is a route, as in "10.9.7.0/24 via 10.9.0.1 dev eth0 src 10.9.0.100".
type Route struct {
	// Type is one of the kernel's RTN constants.
	Type        uint8
	Destination netip.Prefix
	// NextHops has one entry for an ordinary route, and none for a type such as blackhole.
	NextHops []NextHop
	// Source is zero unless the text names it.
	Source        netip.Addr
	Table, Metric uint32
	Scope, TOS    uint8
	// MTU, AdvMSS, InitCwnd and InitRwnd are 0 unless the text names them.
	MTU, AdvMSS, InitCwnd, InitRwnd uint32

	text string
}

// A NextHop is where a route sends packets. It has a gateway, an interface, or both.
type NextHop struct {
	Gateway netip.Addr
	Device  string
	// Weight is 0 unless the text names it.
	Weight   uint32
	IsOnLink bool
}

// String returns the text that the route was parsed from.
func (rt Route) String() string { return rt.text }

var routeTypeByName = map[string]uint8{
	"unicast": unix.RTN_UNICAST, "local": unix.RTN_LOCAL, "blackhole": unix.RTN_BLACKHOLE,
	"unreachable": unix.RTN_UNREACHABLE, "prohibit": unix.RTN_PROHIBIT, "throw": unix.RTN_THROW,
}

// A routeParser holds what has been read of a route so far.
type routeParser struct {
	*wordReader
	route Route
	// hop is the next hop that is being read.
	hop                      NextHop
	hasDestination, hasScope bool
	isIPv6                   bool
}

// ParseRoute parses the arguments of 'ip route add'. They may come in any order.
func ParseRoute(text string) (Route, error) {
	p := &routeParser{wordReader: newWordReader(text)}
	rt := &p.route
	rt.Type, rt.text = unix.RTN_UNICAST, strings.Join(p.words, " ")
	readMetric := func() { rt.Metric = p.readNumber(math.MaxUint32) }
	err := p.readKeywords(map[string]func(){
		"to":         func() {},
		"inet6":      func() { p.isIPv6 = true },
		"via":        p.readGateway,
		"gw":         p.readGateway,
		"or":         p.readSecondGateway,
		"dev":        func() { p.hop.Device = p.readName() },
		"onlink":     func() { p.hop.IsOnLink = true },
		"weight":     func() { p.hop.Weight = p.readNumber(256) },
		"nexthop":    p.finishNextHop,
		"src":        func() { rt.Source = p.readAddr() },
		"table":      func() { rt.Table = p.readTable() },
		"metric":     readMetric,
		"priority":   readMetric,
		"preference": readMetric,
		"scope":      func() { rt.Scope, p.hasScope = p.readScope(), true },
		"tos":        func() { rt.TOS = uint8(p.readNumber(math.MaxUint8)) },
		"mtu":        func() { rt.MTU = p.readNumber(math.MaxUint16) },
		"advmss":     func() { rt.AdvMSS = p.readNumber(math.MaxUint16) },
		"initcwnd":   func() { rt.InitCwnd = p.readNumber(math.MaxUint16) },
		"initrwnd":   func() { rt.InitRwnd = p.readNumber(math.MaxUint16) },
	}, p.takeTypeOrDestination)
	if err == nil {
		err = p.finish()
	}
	return *rt, err
}

func (p *routeParser) readGateway() {
	p.skipWord("inet", "inet6")
	p.hop.Gateway = p.readAddr()
}

// readSecondGateway reads keepalived's "via A or B", which is a route with two next hops.
func (p *routeParser) readSecondGateway() {
	device := p.hop.Device
	p.finishNextHop()
	p.hop = NextHop{Gateway: p.readAddr(), Device: device}
}

func (p *routeParser) finishNextHop() {
	if p.hop != (NextHop{}) {
		p.route.NextHops, p.hop = append(p.route.NextHops, p.hop), NextHop{}
	}
}

func (p *routeParser) takeTypeOrDestination(word string) bool {
	if kind, known := routeTypeByName[word]; known {
		p.route.Type = kind
		return true
	}
	network, isNetwork := parsePrefix(word)
	if p.hasDestination || !isNetwork && !slices.Contains([]string{"default", "default6", "all", "any"}, word) {
		return false
	}
	p.route.Destination = network.Masked()
	p.hasDestination = true
	p.isIPv6 = p.isIPv6 || word == "default6"
	return true
}

// finish checks the route as a whole, and fills in the defaults of ip-route(8).
func (p *routeParser) finish() error {
	p.finishNextHop()
	rt := &p.route
	addrs := []netip.Addr{rt.Destination.Addr(), rt.Source}
	for _, hop := range rt.NextHops {
		if !hop.Gateway.IsValid() && hop.Device == "" {
			return errors.New("a next hop needs via or dev")
		}
		addrs = append(addrs, hop.Gateway)
	}
	if p.isIPv6 {
		addrs = append(addrs, netip.IPv6Unspecified())
	}
	isIPv6, needsNextHop := p.findFamily(addrs...), rt.Type == unix.RTN_UNICAST || rt.Type == unix.RTN_LOCAL
	switch {
	case !p.hasDestination:
		return errors.New("it has no destination; name a network such as 10.9.7.0/24, or default")
	case needsNextHop && len(rt.NextHops) == 0:
		return errors.New("it leads nowhere; add via or dev")
	case !needsNextHop && len(rt.NextHops) > 0:
		return errors.New("a route of this type has no via and no dev; remove them")
	case rt.Destination.IsValid():
	case isIPv6:
		rt.Destination = netip.PrefixFrom(netip.IPv6Unspecified(), 0)
	default:
		rt.Destination = netip.PrefixFrom(netip.IPv4Unspecified(), 0)
	}
	defaultTable, defaultScope := uint32(unix.RT_TABLE_MAIN), uint8(unix.RT_SCOPE_UNIVERSE)
	if rt.Type == unix.RTN_LOCAL {
		defaultTable, defaultScope = unix.RT_TABLE_LOCAL, unix.RT_SCOPE_HOST
	} else if len(rt.NextHops) == 1 && !rt.NextHops[0].Gateway.IsValid() {
		defaultScope = unix.RT_SCOPE_LINK
	}
	rt.Table = cmp.Or(rt.Table, defaultTable)
	if !p.hasScope && !isIPv6 {
		rt.Scope = defaultScope
	}
	return p.err
}
