package addrloss

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/base/limit"
	"saru/internal/kernel/iproute"
	"saru/internal/kernel/nl"
	"saru/internal/saru/fault"
	"saru/internal/saru/settings"
)

// routeReplacementTime is how long a default route may be missing while a program replaces it.
const routeReplacementTime = 1500 * time.Millisecond

// A family is an address family. Its remote client is an address for documentation (RFC 5737, RFC
// 3849), to which nothing is sent.
type family struct {
	name         string
	number       int
	remoteClient net.IP
}

var families = [...]family{
	{"IPv4", unix.AF_INET, net.ParseIP("203.0.113.255")},
	{"IPv6", unix.AF_INET6, net.ParseIP("2001:db8:ffff:ffff::")},
}

// A RouteWatcher compares this director's default routes with those of the others. The zero value is
// ready for use. It is not safe for concurrent use.
type RouteWatcher struct {
	// MayHaveRoleRoutes means that a role may have brought routes here. From then on a new default
	// route is no reason for other directors to have one.
	MayHaveRoleRoutes bool

	states [len(families)]routeState
	// isCutOff means that the other directors' routes are those from before this one lost its own.
	isCutOff bool
}

type routeState struct {
	// lastAsFitAt is when this director last had the route, or no other had one.
	lastAsFitAt time.Time
	isMissing   bool
	// isOwn means that the route was seen while no role can have brought it.
	isOwn bool
	// isExpected means that another director has one.
	isExpected bool
}

// isLost reports whether the route was there, and is gone. A director that never had the route may
// have only clients that need none.
func (s routeState) isLost() bool { return s.isOwn && s.isMissing }

// isWorseThanPeer reports whether the route stays lost, while another director has one.
func (s routeState) isWorseThanPeer(now time.Time) bool {
	return s.isLost() && s.isExpected && now.Sub(s.lastAsFitAt) >= routeReplacementTime
}

// RemoteClientOf returns an address of addr's family that only a default route reaches.
func RemoteClientOf(addr netip.Addr) netip.Addr {
	if addr.Is4() {
		return nl.AddrOf(families[0].remoteClient)
	}
	return nl.AddrOf(families[1].remoteClient)
}

// Update looks up the default routes. It returns the names of the families whose routes the other
// directors should have too. Call it regularly: the kernel reports an expired route up to 30 s late.
func (w *RouteWatcher) Update(now time.Time, s *settings.Share) (own []string, _ error) {
	for i, f := range families {
		state := &w.states[i]
		if !hasFamily(s.VIPs, f.number == unix.AF_INET) {
			*state = routeState{}
			continue
		}
		_, err := netlink.RouteGet(f.remoteClient)
		if limit.IsResourceExhausted(err) {
			return nil, fmt.Errorf("look up the default route for %s: %w", f.name, err)
		}
		// Other errors come from a route such as a blackhole, which the operator has chosen.
		state.isMissing = errors.Is(err, unix.ENETUNREACH)
		if err == nil || !state.isExpected {
			state.lastAsFitAt = now
		}
		if err == nil && !w.MayHaveRoleRoutes {
			state.isOwn = true
		}
		if err == nil && state.isOwn {
			own = append(own, f.name)
		}
	}
	return own, nil
}

// Expect takes the results of Update on all other directors together.
func (w *RouteWatcher) Expect(names []string) {
	for i, f := range families {
		w.states[i].isExpected = slices.Contains(names, f.name)
	}
}

// HasLostRoute reports whether a default route that this director had is gone.
func (w *RouteWatcher) HasLostRoute() bool {
	return slices.ContainsFunc(w.states[:], routeState.isLost)
}

// FindFault returns the director's fault, which has no message unless its answers to clients lack
// a route. all holds the settings of every share of the process. sendsAnswers may be costly, so it is
// called only while a route is missing.
func (w *RouteWatcher) FindFault(now time.Time, all []*settings.Share, sendsAnswers func() bool) fault.Fault {
	f := fault.Fault{Source: fault.SourceDefaultRoute, Harm: fault.HarmLasting}
	var missing []string
	for i, family := range families {
		if w.states[i].isWorseThanPeer(now) && !family.mayHaveOtherRoute(all) {
			missing = append(missing, family.name)
		}
	}
	if len(missing) > 0 && sendsAnswers() {
		f.FailsClients = true
		f.Impact = "clients behind a router get no answer from it"
		f.Message = "it has no default route for " + strings.Join(missing, " and ") + ", unlike another director"
		if w.isCutOff {
			f.Message = "it has lost its default route for " + strings.Join(missing, " and ") + ", and reaches no other director"
		}
		f.Remedy = "add the route there, and compare the directors' network configurations"
	}
	return f
}

// mayHaveOtherRoute reports whether answers to clients may find a route that a plain lookup does not:
// one that comes with a share, or one in another table, as under policy routing and in a VRF.
func (f family) mayHaveOtherRoute(all []*settings.Share) bool {
	is4 := f.number == unix.AF_INET
	isDefault := func(r iproute.Route) bool { return r.Destination.Bits() <= 1 && r.Destination.Addr().Is4() == is4 }
	isOfFamily := func(r iproute.Rule) bool { return r.IsIPv6 != is4 }
	for _, s := range all {
		n := s.OwnerNetwork
		if n == nil {
			continue
		}
		if slices.ContainsFunc(n.Routes, isDefault) || slices.ContainsFunc(n.Rules, isOfFamily) {
			return true
		}
	}
	// A kernel without policy routing lists no rules, and may return an error.
	rules, _ := netlink.RuleList(f.number)
	usualTables := []int{unix.RT_TABLE_LOCAL, unix.RT_TABLE_MAIN, unix.RT_TABLE_DEFAULT}
	return slices.ContainsFunc(rules, func(r netlink.Rule) bool { return !slices.Contains(usualTables, r.Table) })
}
