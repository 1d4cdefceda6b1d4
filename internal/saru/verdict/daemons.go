package verdict

import (
	"slices"

	"saru/internal/saru/fault"
)

// isExplainedByDaemons reports whether a problem of m only repeats what the verdict says
// elsewhere of checkd or syncd.
func (s *Share) isExplainedByDaemons(m *Member, p Problem) bool {
	hasOther := func(holds func(o *Member) bool) bool {
		return slices.ContainsFunc(s.Members, func(o Member) bool { return o.Name != m.Name && !o.IsWitness && !o.isMissing() && holds(&o) })
	}
	lacks := func(o *Member, daemon string) bool {
		return o.Report != nil && !slices.Contains(o.Report.Daemons, daemon)
	}
	// syncd and checkd use the address of cluster.bind too.
	isBindAddrLost := m.LacksBindAddr || hasOther(func(o *Member) bool { return o.LacksBindAddr })
	switch p.Kind {
	case fault.SourceCheckdPeers.String():
		return isBindAddrLost || hasOther(func(o *Member) bool { return o.hasFault(fault.SourceCheckdState) || lacks(o, "checkd") })
	case fault.SourceSyncdPeers.String():
		hasNoSyncd := func(o *Member) bool { return o.hasFault(fault.SourceSyncd) || lacks(o, "syncd") }
		// Nothing else explains the silence of a syncd that works.
		isUnheardButWorks := func(o *Member) bool {
			return o.Report != nil && !hasNoSyncd(o) && p.isAbout(o.Name)
		}
		hasOtherCause := isBindAddrLost || hasOther(hasNoSyncd) || len(s.listMissingNodes()) > 0
		return hasOtherCause && !hasOther(isUnheardButWorks)
	case fault.SourceCheckdFiles.String():
		// findDifferences also names the directors, if their reports show the difference.
		return len(describeValues(CheckdSettingName, s.listReportingDirectors())) > 1
	case fault.SourceIPVS.String():
		// The director waits for a real server, and another problem names the services.
		return p.Level == Degraded && m.hasFault(fault.SourceServices)
	}
	return false
}
