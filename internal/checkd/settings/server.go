package settings

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"saru/health"
)

// A Server is an element of Service.Servers, such as "10.0.0.1-9:8080 weight=2".
type Server struct {
	Address                                string
	ForwardingMethod                       string
	Weight, UpperThreshold, LowerThreshold uint32
	Checks                                 []string
	Quiesce                                bool
}

// parse returns s with the address and options of line.
func (s Server) parse(line string) (Server, error) {
	words := strings.Fields(line)
	if len(words) == 0 {
		return s, fmt.Errorf("server %q has no address", line)
	}
	s.Address = words[0]
	for _, word := range words[1:] {
		var err error
		switch key, value, _ := strings.Cut(word, "="); key {
		case "weight":
			s.Weight, err = ParseCount(value)
		case "upper":
			s.UpperThreshold, err = ParseCount(value)
		case "lower":
			s.LowerThreshold, err = ParseCount(value)
		case "forward":
			s.ForwardingMethod = value
		case "check":
			s.Checks = strings.Split(value, ",")
		case "quiesce":
			s.Quiesce = value == "true"
			if !s.Quiesce && value != "false" {
				err = fmt.Errorf("%q is not true or false", value)
			}
		default:
			return s, fmt.Errorf("unknown server option %q; use weight=, forward=, upper=, lower=, check= or quiesce=, and in servers also resolve= or max=", word)
		}
		if err != nil {
			return s, fmt.Errorf("%s: %w", word, err)
		}
	}
	if s.LowerThreshold > s.UpperThreshold {
		return s, fmt.Errorf("the lower threshold %d is above the upper threshold %d", s.LowerThreshold, s.UpperThreshold)
	}
	return s, nil
}

// ParseCount parses a number that fits the kernel's int, such as a weight.
func ParseCount(s string) (uint32, error) {
	n, err := strconv.ParseUint(s, 10, 31)
	if err != nil {
		return 0, fmt.Errorf("%q is not a number from 0 to 2147483647", s)
	}
	return uint32(n), nil
}

func parseForward(s string) (health.Forward, health.Tunnel, error) {
	switch s {
	case "dr":
		return health.DirectRouting, health.Tunnel{}, nil
	case "nat":
		return health.NAT, health.Tunnel{}, nil
	case "tun":
		return health.Tunneling, health.Tunnel{}, nil
	}
	rest, checksum, _ := strings.Cut(s, "+")
	kind, number, _ := strings.Cut(rest, ":")
	port, err := strconv.ParseUint(number, 10, 16)
	gue := kind == "gue" && err == nil && port > 0
	isChecksumValid := s == rest || checksum == "csum" || gue && checksum == "remcsum"
	if (gue || rest == "gre") && isChecksumValid {
		return health.Tunneling, health.Tunnel{Type: kind, Port: uint16(port), Checksum: checksum}, nil
	}
	return 0, health.Tunnel{}, fmt.Errorf("unknown forwarding method %q; use dr, nat, tun, gre[+csum] or gue:PORT[+csum|+remcsum]", s)
}

func (b *builder) buildServers(f *Service, id health.ServiceID) (all []health.Server, fallback *health.Real) {
	defaults := Server{
		ForwardingMethod: cmp.Or(f.ForwardingMethod, "dr"), Weight: 1, Quiesce: valueOr(f.Quiesce, !f.HasOnePrimary && !f.EndsConnections),
		Checks: b.knownChecks(f.KeyLine("check"), f.CheckNames),
	}
	if _, _, err := parseForward(defaults.ForwardingMethod); !b.reportIfError(f.KeyLine("forward"), err) {
		return nil, nil
	}
	seen, all := make(map[netip.AddrPort]FileLine, len(f.Servers)), slices.Grow(all, len(f.Servers))
	var ofLine []health.Server
	for i, line := range f.Servers {
		at := f.elementLine("servers", i)
		line, valid := b.registerDNSPool(at, line, defaults, id, f.CheckPort)
		if !valid {
			continue
		}
		ofLine = b.appendServers(ofLine[:0], at, line, defaults, id, f.CheckPort)
		for _, s := range ofLine {
			if first, twice := seen[s.Addr]; twice {
				b.Remarkf(at, "real server %v is listed twice; using the first entry, at %v", s.Addr, first)
				continue
			}
			seen[s.Addr], all = at, append(all, s)
		}
	}
	slices.SortFunc(all, func(a, b health.Server) int { return a.Addr.Compare(b.Addr) })
	if f.Fallback == "" {
		return all, nil
	}
	defaults.Checks = nil
	switch found := b.appendServers(nil, f.KeyLine("fallback"), f.Fallback, defaults, id, 0); {
	case len(found) == 0:
	case len(found) > 1 || len(found[0].Probes) > 0:
		b.Errorf(f.KeyLine("fallback"), "fallback = %q: name one server, without a check", f.Fallback)
	default:
		fallback = &found[0].Real
	}
	return all, fallback
}

// appendServers appends the servers of one line, or records an error and returns none.
func (b *builder) appendServers(all []health.Server, at FileLine, line string, defaults Server, id health.ServiceID, checkPort uint16) []health.Server {
	f, err := defaults.parse(line)
	if !b.reportIfError(at, err) || !b.reserveEntries(at, 0) {
		return nil
	}
	forward, tunnel, err := parseForward(f.ForwardingMethod)
	if !b.reportIfError(at, err) {
		return nil
	}
	addrs, err := b.parseAddresses(f.Address, id.IPv6, at)
	if !b.reserveEntries(at, max(len(addrs), 1)*(1+len(f.Checks))) || !b.reportIfError(at, err) {
		return nil
	}
	if addrs[0].Addr().Is6() != id.IPv6 && forward != health.Tunneling {
		b.Errorf(at, "server %s and its service differ in address family; only a tunnel allows that", f.Address)
		return nil
	}
	port := cmp.Or(addrs[0].Port(), id.Addr.Port())
	checkPort = cmp.Or(checkPort, port)
	if forward != health.NAT && id.Mark == 0 && port != id.Addr.Port() {
		if !b.OmitsIgnoredPorts {
			b.Remarkf(at, "only NAT changes ports: the table has port %d instead of %d", id.Addr.Port(), port)
		}
		port = id.Addr.Port()
	}
	if forward == health.NAT && addrs[0].Addr().IsLoopback() && port != id.Addr.Port() {
		b.Remarkf(at, "%s serves no client, because NAT cannot reach another port of a loopback address; "+
			"leave the port out, or use another address of the director", f.Address)
	}
	checks := defaults.Checks
	if !slices.Equal(f.Checks, checks) {
		checks = b.knownChecks(at, f.Checks)
	}
	for _, a := range addrs {
		s := health.Server{Quiesce: f.Quiesce, Real: health.Real{
			Addr: netip.AddrPortFrom(a.Addr(), port), Forward: forward, Tunnel: tunnel,
			Weight: f.Weight, Upper: f.UpperThreshold, Lower: f.LowerThreshold,
		}}
		for _, name := range checks {
			var p *health.TargetCheck
			if c := b.checks[name]; c.Kind == "path" {
				p, err = b.buildPathTargetCheck(at, c, s.Real, id)
			} else {
				p, err = b.buildTargetCheck(name, netip.AddrPortFrom(a.Addr(), checkPort), id)
			}
			if !b.reportIfError(at, err) {
				return nil
			}
			if p != nil {
				s.Probes = append(s.Probes, p)
			}
		}
		if forward == health.NAT && len(s.Probes) == 1 && s.Probes[0].Check.Kind == "path" {
			b.Remarkf(at, "under full NAT, check %q does not notice a dead server; add another check", s.Probes[0].Check.Name)
		}
		all = append(all, s)
	}
	return all
}
