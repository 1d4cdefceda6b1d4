package probe

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// simulateOwners runs directors with failback for ten minutes, and returns the sequence of the
// share's owners. From the tenth second on, probes through the directors in broken fail.
func simulateOwners(names []string, before View, reach LANReach, broken string) string {
	tenures, parts := make([]SingleModeBreaker, len(names)), make([]ShareAllowance, len(names))
	had, pinned := []string{}, -1
	for now := time.Duration(0); now < 10*time.Minute; now += 500 * time.Millisecond {
		if pinned >= 0 && parts[pinned] != FullShare {
			pinned = -1
		}
		at := max(pinned, slices.Index(parts, FullShare))
		if at < 0 {
			return "all have given up"
		}
		owner, view := names[at], before
		had = slices.Compact(append(had, owner))
		if now >= 10*time.Second && strings.Contains(broken, owner) {
			view = ViewSilent
		}
		reports := map[string]Report{}
		for i, name := range names {
			reports[name] = Report{ViewByDirector: map[string]View{owner: view}, HasReducedShare: parts[i] != FullShare, LANReach: reach}
		}
		for i, name := range names {
			var suspect bool
			if parts[i], suspect = tenures[i].Update(now, name, []map[string]Report{reports}); suspect {
				pinned = at
			}
		}
	}
	return strings.Join(had, " ")
}

func TestSingleModeOwnerGivesUpShareOncePerOutage(t *testing.T) {
	for _, c := range []struct {
		name, directors string
		before          View
		reach           LANReach
		broken, want    string
	}{
		{"all is well", "a b", ViewServing, ReachUnknown, "", "a"},
		{"a failed owner does not take the share back", "a b", ViewServing, ReachUnknown, "a", "a b"},
		{"the one that works is found", "a b c", ViewServing, ReachUnknown, "a b", "a b c"},
		{"dead real servers", "a b", ViewServing, ReachUnknown, "a b", "a b a"},
		{"dead real servers, three directors", "a b c", ViewServing, ReachUnknown, "a b c", "a b c a"},
		{"probes never got in", "a b", ViewSilent, ReachUnknown, "a", "a"},
		{"the standby has lost the LAN", "a b", ViewServing, HearsNoLANHost, "a", "a"},
	} {
		if got := simulateOwners(strings.Fields(c.directors), c.before, c.reach, c.broken); got != c.want {
			t.Errorf("%s: the share went to %q, want %q", c.name, got, c.want)
		}
	}
}
