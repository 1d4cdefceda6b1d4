package verdict

import (
	"slices"
	"testing"
	"time"
)

func expectMissing(t *testing.T, r *Roster, members []Member, want ...string) {
	t.Helper()
	var got []string
	for _, n := range r.FindMissing(time.Unix(1e9, 0), members, nil) {
		got = append(got, n.Label())
	}
	if !slices.Equal(got, want) {
		t.Errorf("missing: %q, want %q", got, want)
	}
}

// An upgrade from 0.1.0 changes a director's default name.
func TestRenamedDirectorIsNotMissing(t *testing.T) {
	var r Roster
	r.SetListed([]string{"10.9.0.3"})
	members := []Member{{Name: "d2", Addr: "10.9.0.3", State: stateLeft}, {Name: "w", Addr: "10.9.0.3", State: stateReady, IsWitness: true}}
	expectMissing(t, &r, members, "d2")
	members = append(members, Member{Name: "d2@10.9.0.3", Addr: "10.9.0.3", State: stateJoining})
	expectMissing(t, &r, members)
	members[2].State = stateUnreachable
	expectMissing(t, &r, members, "d2@10.9.0.3")
	// The operator goes back to the earlier release.
	members[0].State = stateReady
	expectMissing(t, &r, members)
	members[0].State = stateUnreachable
	expectMissing(t, &r, members, "d2")
}

func TestRemovedDirectorCountsAgainWhenItReturnsOrIsListed(t *testing.T) {
	var r Roster
	r.SetListed([]string{"10.9.0.3"})
	members := []Member{{Name: "d2", Addr: "10.9.0.3", State: stateLeft}}
	r.SetListed(nil)
	expectMissing(t, &r, members)
	members[0].State = stateReady
	expectMissing(t, &r, members)
	members[0].State = stateUnreachable
	expectMissing(t, &r, members, "d2")

	r.Forget("d2", "10.9.0.3")
	expectMissing(t, &r, members)
	r.SetListed([]string{"10.9.0.3"})
	expectMissing(t, &r, members, "d2")
	r.Forget("d2", "10.9.0.3")
	r.SetListed([]string{"10.9.0.3"})
	expectMissing(t, &r, members)
}
