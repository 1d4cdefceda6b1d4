package probe

import (
	"slices"
	"time"
)

// delayBeforeStandingByAgain is how long a director that gave the share up in mode single
// waits until it may become the owner again.
const delayBeforeStandingByAgain = time.Minute

// A SingleModeBreaker replaces Assess and CircuitBreaker where one director has the whole
// share. A standby accepts no probes, so the owner can be compared only with its successor:
//
//	FullShare ──probes that used to be answered fail, and a standby is left──► NoShare
//	    ▲                                                                         │
//	    └───────────── all others have failed too, or a minute has passed ────────┘
//
// A director gives the share up once for each outage. So dead real servers do not keep
// the share moving, and a firewall that never let probes in does not move it at all.
//
// The zero value allows the full share.
type SingleModeBreaker struct {
	allowance ShareAllowance
	// trippedAt is when the director last gave the share up.
	trippedAt time.Duration
	// lastHealthyAt is when the director was last not at fault.
	lastHealthyAt time.Duration
	// answeredPaths has the paths on which a probe was answered since trippedAt.
	answeredPaths map[int]bool
}

// Update returns how much of the share the director called name may have. paths has the
// directors' reports for each network path, such as IPv4 or IPv6. suspect is set when the
// director returns to FullShare without evidence that it works. It may then stand by, but must
// not take the share from a working owner.
func (b *SingleModeBreaker) Update(now time.Duration, name string, paths []map[string]Report) (allowance ShareAllowance, suspect bool) {
	if b.answeredPaths == nil {
		b.answeredPaths = map[int]bool{}
	}
	fault, cleared := false, false
	for path, reports := range paths {
		for other := range reports {
			b.answeredPaths[path] = b.answeredPaths[path] || combineViews(other, reports).View == ViewServing
		}
		fault = fault || b.answeredPaths[path] && failsAndHasStandby(name, reports)
		cleared = cleared || lastStandbyFailsToo(name, reports)
	}
	if !fault || b.allowance == NoShare {
		b.lastHealthyAt = now
	}
	switch {
	case now-b.lastHealthyAt >= minFaultDuration:
		b.allowance, b.trippedAt, b.answeredPaths = NoShare, now, nil
	case b.allowance == NoShare && (cleared || now-b.trippedAt >= delayBeforeStandingByAgain):
		b.allowance, suspect = FullShare, !cleared
	}
	return b.allowance, suspect
}

// failsAndHasStandby reports whether all probes of a director fail, and one of their senders
// could take over. A sender that hears nobody on the LAN is at fault itself.
func failsAndHasStandby(name string, reports map[string]Report) bool {
	a := combineViews(name, reports)
	return a.View >= ViewNoRealServer && slices.ContainsFunc(a.Reporters, func(by string) bool {
		return !reports[by].HasReducedShare && reports[by].LANReach != HearsNoLANHost
	})
}

// lastStandbyFailsToo reports whether probes also fail through every other director that has
// not given the share up, and there is such a director.
func lastStandbyFailsToo(name string, reports map[string]Report) (fails bool) {
	for other, r := range reports {
		if other == name || r.HasReducedShare {
			continue
		}
		if combineViews(other, reports).View < ViewNoRealServer {
			return false
		}
		fails = true
	}
	return fails
}
