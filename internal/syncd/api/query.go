package api

import (
	"cmp"
	"errors"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"saru/conntable"
	"saru/internal/config"
	"saru/internal/syncd/source"
	"saru/ipvs"
)

// A Query selects connections. The zero Query selects all.
type Query struct {
	// Protocol is tcp, udp, sctp, or a number.
	Protocol string
	// Client, Virtual and Dest are each an address, an address with a port, or a prefix.
	Client, Virtual, Dest string
	// State is a state's name as ipvsadm prints it.
	State string
	// Owner is "owned" for connections that this node announced last, or "foreign" for the
	// others.
	Owner string
}

// Values returns q as the query of GET /conns.
func (q Query) Values() url.Values {
	v := url.Values{}
	for k, s := range map[string]string{
		"proto": q.Protocol, "client": q.Client, "virtual": q.Virtual, "dest": q.Dest, "state": q.State, "owner": q.Owner,
	} {
		if s != "" {
			v.Set(k, s)
		}
	}
	return v
}

// A Matcher is a parsed Query.
type Matcher struct {
	// proto is -1 for any protocol.
	proto                                      int
	matchesClient, matchesVirtual, matchesDest func(netip.AddrPort) bool
	state                                      string
	onlyOwned, onlyForeign                     bool
}

// oldSCTPStateNames are the names that version 0.1.0 had for states of SCTP.
var oldSCTPStateNames = map[string]string{
	"COOKIE_SENT": "C-SENT", "COOKIE_REPLIED": "C-REPLIED", "COOKIE_WAIT": "C-WAIT", "COOKIE_ECHOED": "C-ECHOED",
	"SHUTDOWN_SENT": "S-SENT", "SHUTDOWN_RECEIVED": "S-RECEIVED", "SHUTDOWN_ACK_SENT": "S-ACK-SENT",
}

// ParseQuery checks a query of GET /conns.
func ParseQuery(v url.Values) (*Matcher, error) {
	p := &Matcher{state: v.Get("state")}
	p.state = cmp.Or(oldSCTPStateNames[strings.ToUpper(p.state)], p.state)
	var errs [6]error
	p.proto, errs[0] = parseProtocol(v.Get("proto"))
	p.matchesClient, errs[1] = parseAddrFilter("client", v.Get("client"))
	p.matchesVirtual, errs[2] = parseAddrFilter("virtual", v.Get("virtual"))
	p.matchesDest, errs[3] = parseAddrFilter("dest", v.Get("dest"))
	if names := ipvs.StateNames(); p.state != "" && !slices.ContainsFunc(names, func(n string) bool { return strings.EqualFold(n, p.state) }) {
		errs[5] = config.Invalidf("--state %q is no state; use one of %s", p.state, strings.Join(names, ", "))
	}
	switch owner := v.Get("owner"); owner {
	case "":
	case "owned":
		p.onlyOwned = true
	case "foreign":
		p.onlyForeign = true
	default:
		errs[4] = config.Invalidf("--owner %q: use owned, for connections that this node announced last, or foreign", owner)
	}
	return p, errors.Join(errs[:]...)
}

// Matches reports whether the query selects r, on the node self.
func (m *Matcher) Matches(r *conntable.Record, self conntable.NodeID) bool {
	return (m.proto < 0 || m.proto == int(r.Protocol)) && m.matchesClient(r.Client) && m.matchesVirtual(r.Virtual) && m.matchesDest(r.Dest) &&
		(m.state == "" || strings.EqualFold(m.state, ipvs.StateName(r.Protocol, r.Template, r.State))) &&
		(!m.onlyOwned || isOwnedBy(r, self)) && (!m.onlyForeign || !isOwnedBy(r, self))
}

func parseProtocol(s string) (int, error) {
	if s == "" {
		return -1, nil
	}
	if n, ok := source.ParseProtocol(s); ok {
		return int(n), nil
	}
	if n, err := strconv.ParseUint(s, 10, 8); err == nil {
		return int(n), nil
	}
	return 0, config.Invalidf("--proto %q is no protocol; use tcp, udp, sctp or a number", s)
}

func parseAddrFilter(flag, s string) (func(netip.AddrPort) bool, error) {
	if s == "" {
		return func(netip.AddrPort) bool { return true }, nil
	}
	if ap, err := netip.ParseAddrPort(s); err == nil {
		return func(x netip.AddrPort) bool { return x == ap }, nil
	}
	if a, err := netip.ParseAddr(s); err == nil {
		return func(x netip.AddrPort) bool { return x.Addr() == a }, nil
	}
	if p, err := netip.ParsePrefix(s); err == nil {
		return func(x netip.AddrPort) bool { return p.Contains(x.Addr()) }, nil
	}
	return nil, config.Invalidf("--%s %q is no address; use 10.0.0.1, 10.0.0.1:80 or 10.0.0.0/24", flag, s)
}

// ParseLimit parses the greatest number of results; 0 means all.
func ParseLimit(s string) (int, error) {
	if s == "" {
		return 0, nil
	}
	n, err := strconv.ParseUint(s, 10, 32)
	if err != nil {
		return 0, config.Invalidf("--limit %q: must be a number up to 4294967295, 0 for all", s)
	}
	return int(n), nil
}
