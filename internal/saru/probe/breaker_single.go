package probe

import (
	"slices"
	"time"
)

// standbyDelay is how long a director that gave the share up waits until it stands by again.
const standbyDelay = time.Minute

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
	allowance Allowance
	// trippedAt is when the director last gave the share up.
	trippedAt time.Duration
	// lastHealthyAt is when the director was last not at fault.
	lastHealthyAt time.Duration
	// answeredPaths has the paths on which a probe was answered since trippedAt.
	answeredPaths map[int]bool
}

// Update returns the allowance of the director called name. paths has all reports for each
// path. suspect is set when the director returns to FullShare without evidence that it works.
// It may then stand by, but must not take the share from a working owner.
func (b *SingleModeBreaker) Update(now time.Duration, name string, paths []map[string]Report) (allowance Allowance, suspect bool) {
	if b.answeredPaths == nil {
		b.answeredPaths = map[int]bool{}
	}
	fault, cleared := false, false
	for path, reports := range paths {
		for other := range reports {
			b.answeredPaths[path] = b.answeredPaths[path] || weighViews(other, reports).View == Serving
		}
		fault = fault || b.answeredPaths[path] && isReplaceable(name, reports)
		cleared = cleared || lastPeerFails(name, reports)
	}
	if !fault || b.allowance == NoShare {
		b.lastHealthyAt = now
	}
	switch {
	case now-b.lastHealthyAt >= faultDelay:
		b.allowance, b.trippedAt, b.answeredPaths = NoShare, now, nil
	case b.allowance == NoShare && (cleared || now-b.trippedAt >= standbyDelay):
		b.allowance, suspect = FullShare, !cleared
	}
	return b.allowance, suspect
}

// isReplaceable reports whether all probes of a director fail, and one of their senders
// could take over. A sender that hears nobody on the LAN is at fault itself.
func isReplaceable(name string, reports map[string]Report) bool {
	a := weighViews(name, reports)
	return a.View >= NoRealServer && slices.ContainsFunc(a.Reporters, func(by string) bool {
		return !reports[by].ShareReduced && reports[by].Reach != HearsNobody
	})
}

// lastPeerFails reports whether the share has reached the last director besides name, and
// fails there too.
func lastPeerFails(name string, reports map[string]Report) (fails bool) {
	for other, r := range reports {
		if other == name || r.ShareReduced {
			continue
		}
		if weighViews(other, reports).View < NoRealServer {
			return false
		}
		fails = true
	}
	return fails
}
