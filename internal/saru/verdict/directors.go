package verdict

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"saru/internal/base/printable"
	"saru/internal/saru/fault"
)

const effectLessRedundancy = "redundancy is reduced"

// listMissingNodes returns the nodes that some director expects, and that this one does not hear.
func (s *Share) listMissingNodes() []MissingNode {
	missing := []MissingNode{}
	for _, reporter := range s.Members {
		if reporter.Report == nil || reporter.isMissing() {
			continue
		}
		for _, n := range reporter.Report.Missing {
			if !slices.ContainsFunc(s.Members, func(m Member) bool { return !m.isMissing() && n.isNode(m.Name, m.Addr) }) {
				missing = addMissingNode(missing, n)
			}
		}
	}
	slices.SortFunc(missing, func(a, b MissingNode) int { return strings.Compare(a.Label(), b.Label()) })
	return missing
}

// addMissingNode adds n unless it is listed. A director that has heard the node knows more about
// it than one that started later, so an entry with a name replaces one without.
func addMissingNode(all []MissingNode, n MissingNode) []MissingNode {
	i := slices.IndexFunc(all, func(o MissingNode) bool { return o.isNode(n.Name, n.Addr) })
	if i < 0 {
		return append(all, n)
	}
	if all[i].Name == "" && n.Name != "" {
		all[i] = n
	}
	return all
}

func describeMissingNodes(missing []MissingNode) (all []Problem) {
	for _, n := range missing {
		p := Problem{Kind: KindDirectorMissing, Level: Degraded, Directors: []string{n.Label()}, Effect: effectLessRedundancy, Since: n.Since}
		ifRemoved := fmt.Sprintf("if it was removed on purpose, run 'saru forget %s'", n.Label())
		switch n.State {
		case NodeNeverHeard:
			p.Cause = "is in cluster.join and was never heard"
			p.Remedy = "start saru there and open its ports, or correct cluster.join and reload"
		case NodeStopped:
			p.Cause = "is stopped"
			p.Remedy = "start saru there; " + ifRemoved
		case NodeRejected:
			p.Cause = "runs, but is not part of the cluster"
			p.Remedy = "see 'saru status' there"
		default:
			p.Cause = "is unreachable"
			p.Remedy = "look at the machine, its cables and its saru; " + ifRemoved
		}
		all = append(all, p)
	}
	return all
}

// ListUnheardVoters returns the names of cluster.voters that are not among the members that are
// heard. The quorum's own count would not do, since it drops with each late heartbeat.
func (s *Share) ListUnheardVoters(voters []string) []string {
	return slices.DeleteFunc(slices.Sorted(slices.Values(voters)), func(name string) bool {
		return slices.ContainsFunc(s.Members, func(m Member) bool { return m.Name == name && !m.isMissing() })
	})
}

// findDirectorProblems returns the problems of the members that are heard.
func (s *Share) findDirectorProblems(isAnyNodeMissing bool) (all []Problem) {
	for _, m := range s.sortMembersByName() {
		if m.isMissing() {
			continue
		}
		own := slices.DeleteFunc(m.listReportedProblems(isAnyNodeMissing), func(p Problem) bool { return s.isExplainedByDaemons(&m, p) })
		if p, has := m.findStateProblem(); has && s.NotRunningReason == "" {
			own = append(own, p)
		}
		if p, has := s.findReportProblem(&m); has {
			own = append(own, p)
		}
		for _, p := range own {
			p.Directors = []string{m.Name}
			all = append(all, p)
		}
	}
	return all
}

// findReportProblem returns the problem of a member whose report is unknown, unless another
// problem explains that.
func (s *Share) findReportProblem(m *Member) (p Problem, has bool) {
	self := &s.Members[0]
	if m.IsReportUnknown && m.LacksBindAddr {
		p = Problem{
			Kind: fault.SourceOwnAddress.String(), Level: Degraded, Effect: effectLessRedundancy,
			Cause: "it has lost its own address, which is that of cluster.bind", Remedy: "look at its DHCP client and its network configuration",
		}
		if m.hasClients() {
			p.Effect = "clients may get nothing through " + m.Name
		}
		return p, true
	}
	isLinkPoor := self.hasNamedPoorLink() || m.hasNamedPoorLink()
	cannotFetch := self.LacksBindAddr || self.hasFault(fault.SourceGossip)
	isKeptOut := m.State == stateForeign || m.State == stateUnheard
	isExplained := isLinkPoor || cannotFetch || isKeptOut
	if !m.IsReportUnknown || isExplained {
		return p, false
	}
	if m.isReportOnItsWay {
		p = Problem{Kind: KindReportUnknown, Level: Degraded, Effect: "not all is known yet", Cause: "its report is on the way", Remedy: remedyAskAgain}
		return p, m.State != stateJoining && self.State != stateJoining
	}
	return Problem{
		Kind: KindReportUnknown, Level: Degraded, Effect: "faults may go unnoticed", Cause: "its report has not arrived",
		Remedy: "open the port of cluster.bind between the directors, for TCP and UDP, and exempt it from source NAT",
	}, true
}

// hasNamedPoorLink reports whether the member has a poor link, and findStateProblem has a reason to
// report for it.
func (m *Member) hasNamedPoorLink() bool { return m.HasPoorLink && m.StateReason != "" }

// hasFault reports whether the member has a fault of that source.
func (m *Member) hasFault(source fault.Source) bool {
	return m.Report != nil && m.Report.HasFault(source)
}

// listReportedProblems returns the problems of the member's report that nothing else explains.
func (m *Member) listReportedProblems(isAnyNodeMissing bool) (all []Problem) {
	if m.Report == nil {
		return nil
	}
	for _, p := range m.Report.Problems {
		isOutdated := p.IsDegrading() && m.hasRecoveredSinceReport()
		harmsNobody := !m.hasClients() || isOutdated
		hasJoined := m.Report.State == stateJoining && m.State == stateReady
		if p.hasSource(fault.SourceListener) && m.Primary != "" {
			p.Remedy = remedyForStoppedDatabase
		}
		switch {
		case isAnyNodeMissing && slices.Contains(kindsCausedByMissingNode, p.Kind):
			continue
		case p.Kind == fault.SourceProbes.String() && m.Probes.IsAtFault:
			// findProbeProblems describes the same failure.
			continue
		case p.Kind == fault.SourceTracker.String() && m.hasClients() && m.State == stateDegraded:
			p.Effect = "clients stay with a director that may fail them"
		case p.Level == NotServed && p.IsDegrading() && hasJoined:
			// The director has joined, so it no longer waits. Its next report is on the way.
			continue
		case p.Level == NotServed && harmsNobody:
			p.Level = Degraded
			p.Effect = effectLessRedundancy
			if p.hasSource(fault.SourceServices) {
				// Only the effect named the services, so the problem no longer stands for others that do.
				p.About = nil
			}
		}
		all = append(all, p)
	}
	return all
}

// hasRecoveredSinceReport reports whether the heartbeats show a better state than the report.
func (m *Member) hasRecoveredSinceReport() bool {
	switch m.Report.State {
	case stateDegraded:
		return m.State == stateReady
	case stateJoining:
		return m.State != stateJoining
	}
	return false
}

// kindsCausedByMissingNode lists the problems that every director has while a node is missing.
var kindsCausedByMissingNode = []string{fault.SourceVoters.String(), fault.SourceCheckdPeers.String()}

// findStateProblem returns the problem of a member that is not simply ready, unless its faults
// explain that.
func (m *Member) findStateProblem() (p Problem, has bool) {
	reason := m.StateReason
	if r := m.Report; r != nil && r.State == m.State {
		if r.IsStateExplained {
			return p, false
		}
		reason = cmp.Or(r.StateReason, reason)
	}
	p = Problem{Kind: KindDirectorNotReady, Level: Degraded, Effect: effectLessRedundancy, Cause: "is " + m.State}
	if m.hasNamedPoorLink() {
		p.Remedy = "look at its network card, its cable, its switch port and the traffic there"
	}
	switch m.State {
	case stateReady:
		if m.ElectionObstacle != "" && reason == "" {
			p.Cause = "is not ready to be elected: " + m.ElectionObstacle
			return p, true
		}
		return Problem{
			Kind: KindDirectorCutOff, Level: Degraded, Effect: "a failover may not work", Cause: reason,
			Remedy: cmp.Or(p.Remedy, "look at the network and the firewalls between the directors"),
		}, reason != ""
	case stateDraining:
		p.Kind = KindDirectorDrained
		p.Cause = "is drained"
		p.Remedy = fmt.Sprintf("run 'saru undrain %s' when the work is done", m.Name)
		if m.hasClients() {
			p.Cause = "is draining"
		} else if m.Report != nil && m.Report.KeptConns > 0 {
			p.Cause = "is draining, " + printable.Count(m.Report.KeptConns, "connection", "connections")
			p.Remedy = "wait until they have ended; " + p.Remedy
		}
		return p, true
	case stateDegraded:
		if m.IsReportUnknown && m.LacksBindAddr {
			// findReportProblem names the cause.
			return p, false
		}
		if reason == stateDegraded {
			// The director gives no other reason once its faults are over.
			p.Cause = "is recovering from a fault, and soon takes clients again"
			reason = ""
		}
	}
	if reason != "" {
		p.Cause += ": " + reason
	}
	return p, true
}
