package reports

import (
	"net"
	"slices"
	"testing"

	"saru/internal/saru/settings"
	"saru/internal/saru/verdict"
)

// A conversion gives each director its own share.failback if only some had keepalived's nopreempt.
func TestFailbackMayDifferBetweenDirectorsWithPriorities(t *testing.T) {
	listSettings := func(failback bool, priorities []int) []verdict.Setting {
		s := &settings.Share{ID: 1, Mode: settings.ModeSingle}
		s.File.Share.Priorities = priorities
		s.OwnerPreference.Failback = failback
		return ListSharedSettings(&settings.Config{Shares: []*settings.Share{s}}, s.ID, "")
	}
	for _, priorities := range [][]int{nil, {150, 100}} {
		areEqual := slices.Equal(listSettings(true, priorities), listSettings(false, priorities))
		if mayDiffer := priorities != nil; areEqual != mayDiffer {
			t.Errorf("with the priorities %v, the verdict accepts different values of share.failback: %t", priorities, areEqual)
		}
	}
}

// The verdict skips a setting that a report lacks. A director without share.prefer can keep the others
// out of the election, while all routes are ready.
func TestRoutedDirectorReportsThatItElectsNobody(t *testing.T) {
	s := &settings.Share{ID: 1, Mode: settings.ModeRouted}
	if all := ListSharedSettings(&settings.Config{Shares: []*settings.Share{s}}, s.ID, ""); !slices.Contains(all, verdict.NewSetting("share.prefer", "[]")) {
		t.Errorf("the report lacks share.prefer: %v", all)
	}
}

func TestForwardingDirectorsCompareTheMACThatTheyStillAccept(t *testing.T) {
	s := &settings.Share{ID: 1, Mode: settings.ModeForward, SharedMAC: net.HardwareAddr{2, 0, 0x5e, 0, 1, 1}}
	for key, want := range map[string]bool{"": false, "02:00:5E:00:01:01": true} {
		s.File.Share.MAC = key
		all := ListSharedSettings(&settings.Config{Shares: []*settings.Share{s}}, s.ID, "")
		if got := slices.Contains(all, verdict.NewSetting("share.mac", "02:00:5e:00:01:01")); got != want {
			t.Errorf("with mac = %q the report has the MAC: %t", key, got)
		}
	}
}
