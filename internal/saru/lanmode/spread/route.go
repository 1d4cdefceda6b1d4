package spread

import (
	"math"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// ClientMemory is for how long a director counts as reached after its last client of a virtual IP.
	ClientMemory = 15 * time.Second
	// minSuspicion covers the delay of the other directors' reports.
	minSuspicion = 5 * time.Second
	// clientCountTime is the time for which Traffic.Clients counts.
	clientCountTime = 5 * time.Minute
	// falseAlarmChance bounds the chance that the router's hash sends all of those clients to one director.
	falseAlarmChance = 1e-9
	// minLANClients is how many hosts must ask for a virtual IP to be more than routers and a monitor.
	minLANClients = 8
)

// Traffic describes the clients of one virtual IP.
type Traffic struct {
	// IsServedHere and IsServedElsewhere mean that this director, or another, has had a client within ClientMemory.
	IsServedHere, IsServedElsewhere bool
	// Clients counts this director's clients.
	Clients int
}

// A RouteWatch finds the virtual IPs whose clients all come to the director that answers for them,
// although other directors have next hops. A few clients may all hash to one director. So it needs a
// router that resolves the virtual IP itself, which one with the route never does, or many clients.
// Clients on the LAN bypass the router, so their number proves nothing.
//
// The zero value is ready, and safe for concurrent use.
type RouteWatch struct {
	mu             sync.Mutex
	suspicionByVIP map[netip.Addr]*suspicion
}

type suspicion struct {
	since time.Time
	// isResolvedByRouter is set if a router has asked for the virtual IP later than anybody for a next hop.
	isResolvedByRouter bool
	isConfirmed        bool
	// askers has the first minLANClients other hosts that have asked for the virtual IP.
	askers []netip.Addr
}

// NoteRequestOfRouter records that a router has asked for a virtual IP.
func (w *RouteWatch) NoteRequestOfRouter(now time.Time, vip netip.Addr) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.suspicionOfLocked(now, vip).isResolvedByRouter = true
}

// NoteRequestOfHost records that a host other than the default routers has asked for a virtual IP.
func (w *RouteWatch) NoteRequestOfHost(now time.Time, vip, host netip.Addr) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if s := w.suspicionOfLocked(now, vip); len(s.askers) < minLANClients && !slices.Contains(s.askers, host) {
		s.askers = append(s.askers, host)
	}
}

func (w *RouteWatch) suspicionOfLocked(now time.Time, vip netip.Addr) *suspicion {
	if w.suspicionByVIP == nil {
		w.suspicionByVIP = map[netip.Addr]*suspicion{}
	}
	if w.suspicionByVIP[vip] == nil {
		w.suspicionByVIP[vip] = &suspicion{since: now}
	}
	return w.suspicionByVIP[vip]
}

// NoteRequestForNextHop records that a router has asked for a next hop, and so has a route through it.
func (w *RouteWatch) NoteRequestForNextHop(hop netip.Addr) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for vip, s := range w.suspicionByVIP {
		if vip.Is4() == hop.Is4() {
			s.isResolvedByRouter = false
		}
	}
}

// FindUnrouted returns the virtual IPs of this director, self, for which the router lacks the route.
func (w *RouteWatch) FindUnrouted(now time.Time, d Deal, self string, trafficOf func(vip netip.Addr) Traffic) (unrouted []netip.Addr) {
	w.mu.Lock()
	defer w.mu.Unlock()
	current := map[netip.Addr]*suspicion{}
	hopsByIs4 := map[bool]Deal{true: d.ListNextHopsFor(netip.IPv4Unspecified()), false: d.ListNextHopsFor(netip.IPv6Unspecified())}
	for _, a := range d {
		if a.IsNextHop || !a.IsSingleIP() {
			continue
		}
		vip := a.Addr()
		s := w.suspicionOfLocked(now, vip)
		current[vip] = s
		hops := hopsByIs4[vip.Is4()]
		ownHops := hops.countAddressesOf(self)
		traffic := trafficOf(vip)
		if a.Director != self || ownHops+hops.countAddressesOf("") == len(hops) || traffic.IsServedElsewhere {
			// The router's request stays valid, since it may come before the others' last clients are forgotten.
			s.since = now
			s.isConfirmed = false
			continue
		}
		age := now.Sub(s.since)
		hasManyClients := age >= clientCountTime && math.Pow(float64(max(ownHops, 1))/float64(len(hops)), float64(traffic.Clients)) < falseAlarmChance
		hasEvidence := hasManyClients && len(s.askers) < minLANClients || s.isResolvedByRouter && age >= minSuspicion
		// A pause of the clients does not end the alarm.
		s.isConfirmed = hasEvidence && (s.isConfirmed || traffic.IsServedHere)
		if s.isConfirmed {
			unrouted = append(unrouted, vip)
		}
	}
	w.suspicionByVIP = current
	return unrouted
}
