package verdict

import (
	"slices"
	"strings"
	"time"

	"saru/internal/saru/fault"
)

const (
	// firstReportTime is how long a report may take after its director's first heartbeat. The
	// two must first find each other in gossip.
	firstReportTime = 10 * time.Second
	// changeSpreadTime is how long a change of a setting may take to show in all reports. A push
	// reloads one director after the other, and each report follows within about three seconds.
	changeSpreadTime = 8 * time.Second

	remedyAskAgain = "ask again in a moment"
)

// RecentChanges remembers enough of the earlier states of a share to tell a step that is under
// way from a fault. The zero value is ready. It is not safe for concurrent use.
type RecentChanges struct {
	stateByMember map[string]memberState
	// changedAtBySetting has the time at which any director last changed a setting.
	changedAtBySetting map[string]time.Time
}

type memberState struct {
	// reportAwaitedSince is zero unless the member is heard, and its report unknown.
	reportAwaitedSince time.Time
	// settings are those of the member's last known report.
	settings []Setting
}

// Mark records s, and marks in it what has only just changed. Call it about once a second, and
// before each Decide.
func (c *RecentChanges) Mark(now time.Time, s *Share) {
	states, changedAt := map[string]memberState{}, map[string]time.Time{}
	for name, at := range c.changedAtBySetting {
		if now.Sub(at) < changeSpreadTime {
			changedAt[name] = at
		}
	}
	for i := range s.Members {
		m := &s.Members[i]
		state := c.stateByMember[m.Name]
		if !m.IsReportUnknown || m.isMissing() || m.State == stateUnheard {
			state.reportAwaitedSince = time.Time{}
		} else if state.reportAwaitedSince.IsZero() {
			state.reportAwaitedSince = now
		}
		m.isReportOnItsWay = now.Sub(state.reportAwaitedSince) < firstReportTime
		if m.Report != nil {
			for _, setting := range m.Report.Settings {
				if slices.ContainsFunc(state.settings, func(old Setting) bool { return old.Name == setting.Name && old.Digest != setting.Digest }) {
					changedAt[setting.Name] = now
				}
			}
			state.settings = m.Report.Settings
		}
		states[m.Name] = state
	}
	c.stateByMember = states
	c.changedAtBySetting = changedAt
	s.changingSettings = nil
	for name := range changedAt {
		s.changingSettings = append(s.changingSettings, name)
	}
	slices.Sort(s.changingSettings)
}

// foldSpreadingChange adds one problem for all settings that differ because they were changed
// moments ago. It replaces the complaints of a blocked division, which follow from those.
func (s *Share) foldSpreadingChange(all []Problem) []Problem {
	reporters := s.listReportingDirectors()
	differing := slices.DeleteFunc(slices.Clone(s.changingSettings), func(name string) bool { return len(describeValues(name, reporters)) < 2 })
	isBlocked := func(p Problem) bool { return p.hasSource(fault.SourceDivision) }
	if len(differing) == 0 && slices.ContainsFunc(all, isBlocked) {
		// The division follows the files only after all directors have read their new services.
		differing = s.changingSettings
	}
	if len(differing) == 0 {
		return all
	}
	return append(slices.DeleteFunc(all, isBlocked), Problem{
		Kind: KindSettingsDiffer, Level: Degraded, Effect: "a change has not reached all directors yet",
		Cause: strings.Join(differing, ", ") + " changed moments ago", Remedy: remedyAskAgain,
	})
}
