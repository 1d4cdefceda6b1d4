package health

import (
	"net/netip"
	"time"
)

// A Member is one real server of one virtual service.
type Member struct {
	Service ServiceID
	Server  netip.AddrPort
}

// A Selector names the real servers and services to which an operator's command applies. A
// zero Service matches every service, port 0 matches every port, and a zero Server matches
// every server. Where several selectors match, the narrowest holds; the server counts before
// the service.
type Selector Member

// State is all that the table depends on besides the configuration and the time.
// The zero value describes a start with an empty kernel table.
type State struct {
	Verdicts map[TargetCheckID]Verdict
	// Symptoms describes the failed checks. It is this director's own, unlike Verdicts.
	Symptoms map[TargetCheckID]Symptoms
	Loads    map[Member]Load
	// Drains has the servers that the operator has drained, so that they get no new clients.
	// The value false exempts a server from a drain with a wider Selector.
	Drains map[Selector]bool
	// Forced has the servers that the operator has declared up or down, whatever their checks
	// show.
	Forced map[Selector]Status

	// Adopted has the weights that the servers had in IPVS at checkd's last start or reload. A
	// server keeps that weight until its checks have a verdict.
	Adopted map[Member]uint32

	// Quorate records for each service whether it had its quorum in the previous table.
	// Service.Hysteresis needs that.
	Quorate map[ServiceID]bool

	// Readmitted has the time at which the operator or a server's agent last let the server
	// back in, or the zero time while they keep it out. Service.UpdateReadmissions maintains
	// the map.
	Readmitted map[Member]time.Time

	// Primaries has the server that may have the clients of each service with HasOnePrimary.
	// FormerPrimaries has the server that had them last, while there is no such server.
	// SecondPrimaries has the servers that are refused although they pass.
	Primaries       map[ServiceID]netip.AddrPort
	FormerPrimaries map[ServiceID]netip.AddrPort
	SecondPrimaries map[ServiceID][]netip.AddrPort

	// hasAssumedStatus is true if Assume made this state. The entry of Forced that matches all
	// servers is then no command of the operator.
	hasAssumedStatus bool
}

// Assume returns a state in which every server has the given status. A service with one
// primary uses its first server that is up.
func Assume(status Status) *State {
	return &State{Forced: map[Selector]Status{{}: status}, hasAssumedStatus: true}
}

// Orders reports whether the operator has drained m, and whether the operator has declared it
// Up or Down. Otherwise forced is Unknown.
func (st *State) Orders(m Member) (drained bool, forced Status) {
	return lookupNarrowestSelector(st.Drains, m), lookupNarrowestSelector(st.Forced, m)
}

// isForcedDown reports whether the operator has declared m down.
func (st *State) isForcedDown(m Member) bool {
	return lookupNarrowestSelector(st.Forced, m) == Down && (!st.hasAssumedStatus || st.Forced[Selector{}] != Down)
}

// isForcedDownByAddress is like isForcedDown, but requires a command that names the server's
// address. An operator who declares a whole service down wants its fallback server to be used,
// so that command does not apply to the fallback.
func (st *State) isForcedDownByAddress(m Member) bool {
	for _, server := range [...]netip.AddrPort{m.Server, netip.AddrPortFrom(m.Server.Addr(), 0)} {
		if st.Forced[Selector{m.Service, server}] == Down || st.Forced[Selector{Server: server}] == Down {
			return st.isForcedDown(m)
		}
	}
	return false
}

// lookupNarrowestSelector returns the value of the narrowest selector that matches m, or the zero
// value.
func lookupNarrowestSelector[T any](selected map[Selector]T, m Member) (value T) {
	if len(selected) == 0 {
		return value
	}
	for _, server := range [...]netip.AddrPort{m.Server, netip.AddrPortFrom(m.Server.Addr(), 0), {}} {
		for _, service := range [...]ServiceID{m.Service, {}} {
			if v, ok := selected[Selector{service, server}]; ok {
				return v
			}
		}
	}
	return value
}

// combinedStatus combines the verdicts of m's checks. For a server that is up it also returns
// when the server entered service, or the zero time if it was never out.
func (st *State) combinedStatus(m Member, checks []*TargetCheck) (status Status, entered time.Time) {
	if forced := lookupNarrowestSelector(st.Forced, m); forced != Unknown {
		return forced, entered
	}
	status = Up
	for _, p := range checks {
		switch v := st.Verdicts[p.ID]; {
		case p.Check.reportsOnlyLoad():
		case v.Status == Down:
			return Down, time.Time{}
		case v.Status == Unknown:
			status = Unknown
		case v.First && st.Adopted[m] > 0:
		case v.Since.After(entered):
			entered = v.Since
		}
	}
	return status, entered
}
