package health

import (
	"net/netip"
	"slices"
	"time"
)

// A Member is one real server of one virtual service.
type Member struct {
	Service ServiceID
	Server  netip.AddrPort
}

// A Selector matches members. A zero Service matches every service, port 0 matches
// every port, and a zero Server matches every server. Where several selectors match,
// the narrowest holds; the server counts before the service.
type Selector Member

// State is all that the table depends on besides the configuration and the time.
// The zero value describes a start with an empty kernel table.
type State struct {
	Verdicts map[ProbeID]Verdict
	Loads    map[Member]Load
	Drains   map[Selector]bool   // false makes an exception from a wider drain
	Forced   map[Selector]Status // the operator's verdicts, which overrule the probes

	// Adopted has the kernel's weights at the last start or reload. A server keeps
	// that weight until it has a verdict.
	Adopted map[Member]uint32

	// Quorate has Entry.Quorate of the previous table, for the hysteresis.
	Quorate map[ServiceID]bool

	// Released has the time at which each server was last let back in by the operator or
	// its agent, or the zero time while they keep it out. Service.NoteReleases maintains it.
	Released map[Member]time.Time

	assumed bool // The entry of Forced that matches all members is not the operator's.
}

// Assume returns a state in which every server has the given status.
func Assume(status Status) *State {
	return &State{Forced: map[Selector]Status{{}: status}, assumed: true}
}

// Orders returns the operator's orders that hold for m.
func (st *State) Orders(m Member) (drained bool, forced Status) {
	return narrowest(st.Drains, m), narrowest(st.Forced, m)
}

// forcedDown reports whether the operator has declared m down.
func (st *State) forcedDown(m Member) bool {
	return narrowest(st.Forced, m) == Down && (!st.assumed || st.Forced[Selector{}] != Down)
}

// forcedDownByAddress is like forcedDown, but ignores an order for a whole service. Such an
// order asks for the fallback, and so does not apply to it.
func (st *State) forcedDownByAddress(m Member) bool {
	for _, server := range [...]netip.AddrPort{m.Server, netip.AddrPortFrom(m.Server.Addr(), 0)} {
		if st.Forced[Selector{m.Service, server}] == Down || st.Forced[Selector{Server: server}] == Down {
			return st.forcedDown(m)
		}
	}
	return false
}

// mayFailOpen reports whether a failed server is used when no other one is usable. While
// another server awaits its first verdict, only a server that has been in use is.
func (st *State) mayFailOpen(m Member, probes []*Probe, pending bool) bool {
	wasUp := func(p *Probe) bool { v := st.Verdicts[p.ID]; return v.Status == Down && !v.First }
	return !st.forcedDown(m) && (!pending || st.Adopted[m] > 0 || slices.ContainsFunc(probes, wasUp))
}

// NoteReleases updates st.Released for the service's servers, so that a slow start begins
// when a drain ends. Call it after each change of the state, before Entry.
func (s *Service) NoteReleases(st *State, now time.Time) {
	if s.SlowStart == 0 {
		return
	}
	if st.Released == nil {
		st.Released = map[Member]time.Time{}
	}
	for i := range s.Servers {
		m := Member{s.ID, s.Servers[i].Addr}
		reason := s.row(&s.Servers[i], st, now).Reason
		switch released, noted := st.Released[m]; {
		case reason == Drained || reason == Withdrawn || st.forcedDown(m):
			st.Released[m] = time.Time{}
		case noted && released.IsZero():
			st.Released[m] = now
		case noted && now.Sub(released) >= s.SlowStart:
			delete(st.Released, m)
		}
	}
}

func narrowest[T any](selected map[Selector]T, m Member) (value T) {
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

// status combines the verdicts on m. For a server that is up it also returns when it
// entered service, or the zero time if it was never out.
func (st *State) status(m Member, probes []*Probe) (status Status, entered time.Time) {
	if forced := narrowest(st.Forced, m); forced != Unknown {
		return forced, entered
	}
	status = Up
	for _, p := range probes {
		switch v := st.Verdicts[p.ID]; {
		case p.Check.advisory():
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
