package setup

import (
	"slices"
	"strings"
	"testing"
)

// Both directors often have the same state, so the state alone proves nothing.
func TestPreferenceFromAStateAloneIsNamedAsAssumed(t *testing.T) {
	for _, c := range []struct {
		lines     string
		isRunning bool
		want      string
	}{
		{"state MASTER\npriority 100", false, "10.9.0.2"},
		{"state MASTER\npriority 100", true, "10.9.0.3"},
		{"state BACKUP\npriority 100", false, "10.9.0.3"},
	} {
		m := newMachine(fakeDisk{})
		m.runsKeepalived = c.isRunning
		file, remarks := convertKeepalived(t, m, Request{}, formatInstance("A", "10.9.0.110", c.lines))
		if shares, _ := parseSaruTOML(t, file); !slices.Equal(shares[0].PreferredOwners, []string{c.want}) || !strings.Contains(remarks, "it is assumed") {
			t.Errorf("%+v: %v\n%s", c, shares[0].PreferredOwners, remarks)
		}
	}
}
