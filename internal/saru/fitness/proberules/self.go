package proberules

import "net/netip"

// A SelfResult is one round of a director's probes of itself, in one address family.
type SelfResult struct {
	// Family is 0 for IPv4, and 1 for IPv6.
	Family int
	// Target is the first of the services, and stands for all in messages.
	Target     netip.AddrPort
	IsAnswered bool
	// IsPinned is Service.PinsProbesToOneServer of all the services.
	IsPinned bool
}

// A SelfRecord follows the rounds of a director's probes of itself. The zero value has seen none.
type SelfRecord struct {
	failuresByFamily [2]int
	// IsDecided is set once a round has had no failure, or enough rounds have.
	IsDecided bool
	// IsAnswered means that the last round had probes, and no failure.
	IsAnswered bool
	// FailingTarget is valid while the director is at fault.
	FailingTarget netip.AddrPort
}

// Add takes a round. A family without a result has nothing to probe, and so does not fail.
func (r *SelfRecord) Add(round []SelfResult) {
	next := SelfRecord{IsDecided: r.IsDecided}
	for _, result := range round {
		if result.IsAnswered {
			continue
		}
		next.failuresByFamily[result.Family] = r.failuresByFamily[result.Family] + 1
		limit := maxSelfFailures
		if result.IsPinned {
			limit = maxPinnedSelfFailures
		}
		if next.failuresByFamily[result.Family] >= limit && !next.FailingTarget.IsValid() {
			next.FailingTarget = result.Target
		}
	}
	hasNoFailure := next.failuresByFamily == [2]int{}
	next.IsAnswered = hasNoFailure && len(round) > 0
	next.IsDecided = next.IsDecided || hasNoFailure || next.FailingTarget.IsValid()
	*r = next
}
