package verdict

import (
	"strings"
	"testing"
	"time"
)

func TestRosterExpectsListedAndHeardNodesUntilTheyAreRemoved(t *testing.T) {
	var r Roster
	var members []Member
	expect := func(want string, rejected ...string) {
		t.Helper()
		var got []string
		for _, n := range r.FindMissing(time.Unix(1e9, 0), members, rejected) {
			got = append(got, n.Label()+" "+n.State)
		}
		if strings.Join(got, ", ") != want {
			t.Errorf("missing: %q, want %q", got, want)
		}
	}
	r.SetListed([]string{"10.9.0.3", "10.9.0.33", "10.9.0.3"})
	expect("10.9.0.3 never heard, 10.9.0.33 never heard")
	expect("10.9.0.3 rejected, 10.9.0.33 never heard", "10.9.0.3")
	r.SetListed([]string{"10.9.0.3"})
	members = []Member{{Name: "d2", State: stateReady}}
	expect("") // d2 is heard only in frames, and may be the listed node.

	members = []Member{{Name: "d2", Addr: "10.9.0.3", State: stateUnreachable}, {Name: "d3", Addr: "10.9.0.4", State: stateLeft}}
	expect("d2 unreachable, d3 stopped")
	r.Forget("d3", "10.9.0.4")
	expect("d2 unreachable")
	members[1].State = stateReady
	expect("d2 unreachable")
	members[1].State = stateLeft
	expect("d2 unreachable, d3 stopped")

	// The operator removes d2 from the list while it runs, and stops it later.
	members[0].State = stateReady
	r.SetListed(nil)
	expect("d3 stopped")
	members[0].State = stateLeft
	expect("d3 stopped")
	r.SetListed([]string{"10.9.0.3"})
	expect("d2 stopped, d3 stopped")
}
