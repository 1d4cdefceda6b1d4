package settings

import (
	"fmt"
	"net/netip"
	"strconv"
	"strings"

	"saru/conntable"
	"saru/internal/config"
	"saru/internal/prefix"
	"saru/internal/syncd/source"
)

// A Filter selects the services to mirror. The nil Filter selects
// all. All directors of a cluster need the same filter, or their tables never
// match.
type Filter struct {
	only, except matchIndex
}

// A serviceMatch is a mark, or a prefix with an optional port and protocol.
type serviceMatch struct {
	prefix netip.Prefix
	// port is 0 for any port, and protocol is -1 for any protocol.
	port     uint16
	protocol int
	// mark is a firewall mark. If it is not 0, the other fields are unused.
	mark uint32
}

// ParseFilter parses the lists filter.services and filter.except. Each
// of their strings is "10.9.0.100", "10.9.0.0/24", "10.9.0.100:80",
// "[2001:db8::1]:53", any of these with "/udp" or another protocol behind, or
// "fwmark 5".
func ParseFilter(services, except []string) (*Filter, error) {
	var f Filter
	var err error
	if f.only, err = parseServices("filter.services", services); err != nil {
		return nil, err
	}
	if f.except, err = parseServices("filter.except", except); err != nil {
		return nil, err
	}
	if len(f.only.all) == 0 && len(f.except.all) == 0 {
		return nil, nil
	}
	return &f, nil
}

func parseServices(key string, list []string) (out matchIndex, err error) {
	for _, s := range list {
		m, ok := parseService(s)
		if !ok {
			return out, config.Invalidf("%s: %q: must be such as \"10.9.0.100:80\", \"10.9.0.100:53/udp\", \"10.9.0.0/24\", \"[2001:db8::1]:80\" or \"fwmark 5\"", key, s)
		}
		out.add(m)
	}
	return out, nil
}

func parseService(s string) (m serviceMatch, ok bool) {
	m.protocol = -1
	if mark, is := strings.CutPrefix(s, "fwmark "); is {
		n, err := strconv.ParseUint(mark, 0, 32)
		m.mark = uint32(n)
		return m, err == nil && n != 0
	}
	if at := strings.LastIndexByte(s, '/'); at >= 0 {
		if p, named := source.ParseProtocol(s[at+1:]); named {
			m.protocol, s = int(p), s[:at]
		}
	}
	if ap, err := netip.ParseAddrPort(s); err == nil {
		m.prefix, m.port = netip.PrefixFrom(ap.Addr().Unmap(), ap.Addr().Unmap().BitLen()), ap.Port()
		return m, ap.Port() != 0
	}
	if a, err := netip.ParseAddr(s); err == nil {
		m.prefix = netip.PrefixFrom(a, a.BitLen())
		return m, a.Zone() == ""
	}
	p, err := netip.ParsePrefix(s)
	m.prefix = p.Masked()
	return m, err == nil
}

// Selects reports whether c's service is mirrored. A template without a port matches
// every port of its address.
func (f *Filter) Selects(c *conntable.Connection) bool {
	return f == nil || (len(f.only.all) == 0 || f.only.matches(c)) && !f.except.matches(c)
}

// matchIndex indexes the configured matches. There may be thousands, and every
// record needs a lookup.
type matchIndex struct {
	all      []serviceMatch
	marks    map[uint32]bool
	networks map[netip.Prefix]map[endpoint]bool
	// byAddr finds the values of networks by an address in the network.
	byAddr prefix.Map[map[endpoint]bool]
}

// An endpoint is the port and protocol of a serviceMatch.
type endpoint struct {
	// port is 0 for any port, and protocol is -1 for any protocol.
	port     uint16
	protocol int
	// portless marks the endpoint that matches templates without a port.
	portless bool
}

func (s *matchIndex) add(m serviceMatch) {
	if s.marks == nil {
		s.marks, s.networks = map[uint32]bool{}, map[netip.Prefix]map[endpoint]bool{}
	}
	s.all = append(s.all, m)
	if m.mark != 0 {
		s.marks[m.mark] = true
		return
	}
	if s.networks[m.prefix] == nil {
		s.networks[m.prefix] = map[endpoint]bool{}
		s.byAddr.Set(m.prefix, s.networks[m.prefix])
	}
	s.networks[m.prefix][endpoint{port: m.port, protocol: m.protocol}] = true
	s.networks[m.prefix][endpoint{protocol: m.protocol, portless: true}] = true
}

func (s *matchIndex) matches(c *conntable.Connection) bool {
	if s.marks[source.MarkOf(c)] {
		return true
	}
	port := c.Virtual.Port()
	return s.byAddr.ContainsFunc(c.Virtual.Addr(), func(in map[endpoint]bool) bool {
		for _, protocol := range [...]int{-1, int(c.Protocol)} {
			if in[endpoint{protocol: protocol}] || in[endpoint{port: port, protocol: protocol}] ||
				c.Template && port == 0 && in[endpoint{protocol: protocol, portless: true}] {
				return true
			}
		}
		return false
	})
}

// String returns the filter in the configuration's notation, or "" if it selects all services.
func (f *Filter) String() string {
	if f == nil {
		return ""
	}
	var s []string
	for i := range f.only.all {
		s = append(s, f.only.all[i].String())
	}
	for i := range f.except.all {
		s = append(s, "not "+f.except.all[i].String())
	}
	return strings.Join(s, ", ")
}

func (m *serviceMatch) String() string {
	s := m.prefix.String()
	switch {
	case m.mark != 0:
		return fmt.Sprintf("fwmark %d", m.mark)
	case m.port != 0:
		s = netip.AddrPortFrom(m.prefix.Addr(), m.port).String()
	case m.prefix.IsSingleIP():
		s = m.prefix.Addr().String()
	}
	if m.protocol >= 0 {
		s += "/" + strings.ToLower(source.ProtocolName(uint8(m.protocol)))
	}
	return s
}
