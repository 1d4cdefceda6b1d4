package verdict

import (
	"slices"

	"saru/internal/primary"
	"saru/internal/saru/fault"
)

// This file decides whether clients that no heard director serves are known to get nothing.

// mayUnheardDirectorServe reports whether a missing director may still have clients, or has only just
// lost them to a director that takes over.
func (s *Share) mayUnheardDirectorServe(missing []MissingNode) bool {
	// A director that doubts its own link takes no silent director for missing.
	if slices.ContainsFunc(s.Members, func(m Member) bool { return m.IsOverdue && !m.isMissing() && !m.IsWitness }) {
		return true
	}
	return slices.ContainsFunc(missing, func(n MissingNode) bool {
		switch {
		case n.IsWitness || n.State == NodeStopped:
			return false
		case s.LacksMajority:
			return !s.NeedsOwnVote
		case s.mayBeCutOffFrom(n):
			return true
		}
		// A director that can take over does so within moments, unless the missing one still has a lease.
		return slices.ContainsFunc(s.Members, func(m Member) bool { return m.canTakeOver() || m.mayHear(n) })
	})
}

// mayBeCutOffFrom reports whether this director's own link may be why it misses n.
func (s *Share) mayBeCutOffFrom(n MissingNode) bool {
	self := &s.Members[0]
	isOutOfCluster := self.State == stateJoining || self.State == stateFenced
	return isOutOfCluster && (n.State == NodeUnreachable || self.hasFault(fault.SourceKernelState))
}

func (m *Member) canTakeOver() bool {
	isEligible := m.Primary == "" || m.Primary == primary.Primary.String()
	return m.State == stateReady && !m.IsWitness && isEligible
}

// mayHear reports whether the member is heard, and is not known to miss n.
func (m *Member) mayHear(n MissingNode) bool {
	if m.isMissing() {
		return false
	}
	return m.Report == nil || !slices.ContainsFunc(m.Report.Missing, func(o MissingNode) bool { return o.isNode(n.Name, n.Addr) })
}

// describeUnknownService returns the problem of clients that only a missing director can be serving.
func (s *Share) describeUnknownService() Problem {
	p := Problem{
		Kind: KindClientsUnassigned, Level: Degraded, Effect: "it is not known whether all clients are served",
		Cause: "no director that this node hears has taken them over", Remedy: "run 'saru health' on the other directors",
	}
	if s.LacksMajority {
		p.Cause = causeNoMajority
	}
	return p
}
