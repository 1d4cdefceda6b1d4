package names

import (
	"maps"
	"net/netip"
	"slices"
	"time"
)

// Some name servers return a few of a name's addresses at a time. The sign of that is a
// swap: an address returns in the same answer from which another one disappears. A change
// that is rolled back makes one swap too, so it takes several.
const (
	swapsToDetectRotation = 3
	// rotationMemoryFactor times Options.Hold is how long addresses and swaps are remembered.
	rotationMemoryFactor = 20
)

// An EndpointTracker turns one director's answers for one name into changes of the shared set. It
// does no I/O and reads no clock. The zero value is ready.
type EndpointTracker struct {
	// absencesByEndpoint counts the answers in a row that lacked an endpoint of the shared set.
	absencesByEndpoint map[Endpoint]int

	lastSightingByAddr map[netip.AddrPort]endpointSighting
	// clock advances by one Options.Interval with each answer, so it stands still while
	// lookups fail.
	clock time.Duration
	// swapTimes has the values of clock at the latest answers in which one address returned
	// and another disappeared.
	swapTimes []time.Duration
}

type endpointSighting struct {
	Endpoint
	seenAt time.Duration
}

// MarkSeen adds endpoints that were seen before this run of the daemon.
func (t *EndpointTracker) MarkSeen(endpoints []Endpoint) {
	if t.lastSightingByAddr == nil {
		t.lastSightingByAddr = map[netip.AddrPort]endpointSighting{}
	}
	// Going backward lets the preferred endpoint of an address win.
	for _, e := range slices.Backward(endpoints) {
		if _, known := t.lastSightingByAddr[e.Addr]; known || len(t.lastSightingByAddr) < 2*MaxEndpoints {
			t.lastSightingByAddr[e.Addr] = endpointSighting{e, t.clock}
		}
	}
}

// IsRotating reports whether the answers seem to be rotating subsets.
func (t *EndpointTracker) IsRotating() bool { return len(t.swapTimes) >= swapsToDetectRotation }

// Observe takes an answer, of which there is one in each o.Interval. shared has the time at
// which each endpoint of the shared set was last confirmed, by any director. Observe returns
// the endpoints to add or to confirm again, and those to remove.
func (t *EndpointTracker) Observe(a Answer, shared map[Endpoint]time.Time, o Options, now time.Time) (confirm, withdraw []Endpoint) {
	if len(a.Endpoints) == 0 {
		return nil, nil
	}
	present := make(map[Endpoint]bool, len(a.Endpoints))
	for _, e := range a.Endpoints {
		present[e] = true
	}
	t.detectRotation(a.Endpoints, o)
	if t.IsRotating() {
		for _, s := range t.lastSightingByAddr {
			if _, isShared := shared[s.Endpoint]; isShared {
				present[s.Endpoint] = true
			}
		}
	}
	for e := range present {
		if confirmed, isShared := shared[e]; !isShared || now.Sub(confirmed) >= o.Hold/3 {
			confirm = append(confirm, e)
		}
	}
	// An endpoint is withdrawn only after enough answers without it, not merely after enough
	// time. The time in which the resolver failed thus does not count towards the hold time.
	misses := map[Endpoint]int{}
	for e, confirmed := range shared {
		if present[e] || slices.Contains(a.UnresolvedTargets, e.Target) {
			continue
		}
		misses[e] = t.absencesByEndpoint[e] + 1
		if misses[e] > int(o.Hold/o.Interval) && now.Sub(confirmed) >= o.Hold {
			withdraw = append(withdraw, e)
		}
	}
	t.absencesByEndpoint = misses
	slices.SortFunc(confirm, Endpoint.Compare)
	slices.SortFunc(withdraw, Endpoint.Compare)
	return confirm, withdraw
}

func (t *EndpointTracker) detectRotation(answer []Endpoint, o Options) {
	if !o.DetectRotation {
		t.lastSightingByAddr, t.swapTimes = nil, nil
		return
	}
	// The tracker's clock advances with the answers, so it stands while the resolver fails.
	previous := t.clock
	t.clock += o.Interval
	old := func(at time.Duration) bool { return t.clock-at > rotationMemoryFactor*o.Hold }
	maps.DeleteFunc(t.lastSightingByAddr, func(_ netip.AddrPort, s endpointSighting) bool { return old(s.seenAt) })
	t.swapTimes = slices.DeleteFunc(t.swapTimes, old)

	returned := slices.ContainsFunc(answer, func(e Endpoint) bool {
		s, known := t.lastSightingByAddr[e.Addr]
		return known && s.seenAt != previous
	})
	t.MarkSeen(answer)
	disappeared := false
	for _, s := range t.lastSightingByAddr {
		disappeared = disappeared || s.seenAt == previous
	}
	if returned && disappeared {
		t.swapTimes = append(t.swapTimes[max(len(t.swapTimes)-swapsToDetectRotation+1, 0):], t.clock)
	}
}
