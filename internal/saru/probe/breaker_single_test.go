package probe

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// simulateOwners runs directors with failback for ten minutes, and returns the sequence of the
// share's owners. From the tenth second on, probes through the directors in broken fail.
func simulateOwners(names []string, before View, reach Reach, broken string) string {
	tenures, parts := make([]SingleModeBreaker, len(names)), make([]Allowance, len(names))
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
			view = Silent
		}
		reports := map[string]Report{}
		for i, name := range names {
			reports[name] = Report{Views: map[string]View{owner: view}, ShareReduced: parts[i] != FullShare, Reach: reach}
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
		reach           Reach
		broken, want    string
	}{
		{"all is well", "a b", Serving, ReachUnknown, "", "a"},
		{"a failed owner does not take the share back", "a b", Serving, ReachUnknown, "a", "a b"},
		{"the one that works is found", "a b c", Serving, ReachUnknown, "a b", "a b c"},
		{"dead real servers", "a b", Serving, ReachUnknown, "a b", "a b a"},
		{"dead real servers, three directors", "a b c", Serving, ReachUnknown, "a b c", "a b c a"},
		{"probes never got in", "a b", Silent, ReachUnknown, "a", "a"},
		{"the standby has lost the LAN", "a b", Serving, HearsNobody, "a", "a"},
	} {
		if got := simulateOwners(strings.Fields(c.directors), c.before, c.reach, c.broken); got != c.want {
			t.Errorf("%s: the share went to %q, want %q", c.name, got, c.want)
		}
	}
}
