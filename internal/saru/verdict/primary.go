package verdict

import (
	"fmt"
	"slices"

	"saru/internal/primary"
)

// remedyForStoppedDatabase replaces the advice to start the server, which could bring outdated data back.
const remedyForStoppedDatabase = "start the database there; if another has been promoted since it stopped, first rebuild it as a replica"

// isPrimary reports whether the member's tracker for the primary passes.
func (m *Member) isPrimary() bool { return m.Primary != "" && m.Primary != primary.Standby.String() }

// listMembersInState returns the sorted names of the members in a state of package primary.
func (s *Share) listMembersInState(state primary.State) (names []string) {
	for _, m := range s.sortMembersByName() {
		if m.Primary == state.String() {
			names = append(names, m.Name)
		}
	}
	return names
}

// findPrimaryProblems returns the problem of a share that follows a primary, and has none or several.
func (s *Share) findPrimaryProblems(mayOthersServe bool) []Problem {
	seconds := s.listMembersInState(primary.Second)
	waiting := s.listMembersInState(primary.Waiting)
	primaries := slices.Concat(s.listMembersInState(primary.Primary), seconds, waiting)
	slices.Sort(primaries)
	serving := s.listServingMembers()
	p := Problem{Kind: KindSecondPrimary, Level: NotServed, Directors: primaries, Effect: effectNoClientServed, Cause: "each of them is a primary"}
	switch {
	case len(primaries) > 1 && len(serving) > 0:
		others := slices.DeleteFunc(slices.Clone(primaries), func(name string) bool { return name == serving[0].Name })
		p.Level = Degraded
		p.Effect = "the databases may diverge"
		p.Remedy = fmt.Sprintf("rebuild %s as a replica; but if you have promoted it to replace %s, run 'saru move %d %[1]s' and rebuild the other", others[0], serving[0].Name, s.ID)
	case mayOthersServe:
		return nil
	case len(primaries) > 1:
		p.Remedy = fmt.Sprintf("run 'saru move %d DIRECTOR' for the one with the newest data, and rebuild the other as a replica", s.ID)
	case len(serving) > 0, s.LacksMajority:
		return nil
	case len(seconds) > 0:
		p.Cause = "it is a primary, but another director had the virtual IP last, so its data may be out of date"
		p.Remedy = fmt.Sprintf("bring the other primary back; only if this one has the newest data, run 'saru move %d %s'", s.ID, seconds[0])
	case len(waiting) > 0:
		p.Kind = KindPrimaryWaits
		p.Cause = "it has been away, and a director that it does not hear may have been promoted meanwhile"
		p.Remedy = fmt.Sprintf("bring that director back; only if it has not been promoted, run 'saru move %d %s'", s.ID, waiting[0])
	case len(primaries) == 0 && len(s.listMembersInState(primary.Standby)) > 0:
		p.Kind = KindNoPrimary
		p.Cause = "no director that is heard is the primary"
		p.Remedy = "if there is a primary, run the tracker's check there by hand; otherwise bring the primary back, since promoting a replica loses any commits that it lacks"
	default:
		return nil
	}
	return []Problem{p}
}
