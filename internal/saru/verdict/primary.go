package verdict

import (
	"fmt"
	"slices"

	"saru/internal/primary"
)

// remedyForStoppedDatabase replaces the advice to start the server, which could bring outdated data back.
const remedyForStoppedDatabase = "start the database there; if another has been promoted since it stopped, first rebuild it as a replica"

// isPrimary reports whether the member's tracker for the primary passes.
func (m *Member) isPrimary() bool {
	return m.Primary == primary.Primary.String() || m.Primary == primary.Second.String()
}

// findPrimaryProblems returns the problem of a share that follows a primary, and has none or several.
func (s *Share) findPrimaryProblems(mayOthersServe bool) []Problem {
	var primaries []string
	hasSecond := false
	for _, m := range s.sortMembersByName() {
		if m.isPrimary() {
			primaries = append(primaries, m.Name)
			hasSecond = hasSecond || m.Primary == primary.Second.String()
		}
	}
	serving := s.listServingMembers()
	p := Problem{Kind: KindSecondPrimary, Level: NotServed, Directors: primaries, Effect: effectNoClientServed, Cause: "each of them is a primary"}
	switch {
	case len(primaries) > 1 && len(serving) > 0:
		p.Level = Degraded
		p.Effect = "the databases may diverge"
		p.Remedy = fmt.Sprintf("keep the one that was promoted last, and rebuild the other as a replica; if %s, which has the clients, is the old primary, first run 'saru move %d DIRECTOR'", serving[0].Name, s.ID)
	case mayOthersServe:
		return nil
	case len(primaries) > 1:
		p.Remedy = fmt.Sprintf("run 'saru move %d DIRECTOR' for the one with the newest data, and rebuild the other as a replica", s.ID)
	case len(serving) > 0, s.LacksMajority:
		return nil
	case hasSecond:
		p.Cause = "it became a primary beside another, so its data may be out of date"
		p.Remedy = fmt.Sprintf("bring the other primary back; only if this one has the newest data, run 'saru move %d %s'", s.ID, primaries[0])
	case len(primaries) == 0 && slices.ContainsFunc(s.Members, func(m Member) bool { return m.Primary == primary.Standby.String() }):
		p.Kind = KindNoPrimary
		p.Cause = "no director that is heard is the primary"
		p.Remedy = "if there is a primary, run the tracker's check there by hand; otherwise bring the primary back, since promoting a replica loses any commits that it lacks"
	default:
		return nil
	}
	return []Problem{p}
}
