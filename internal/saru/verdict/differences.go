package verdict

import (
	"slices"
	"strings"
)

// maxShownValueBytes bounds Setting.Value.
const maxShownValueBytes = 60

// CheckdSettingName names the Setting that stands for checkd's services and checks.
const CheckdSettingName = "checkd's configuration"

// ModeSettingName names the Setting of the mode.
const ModeSettingName = "share.mode"

// A Setting is a value that should be the same on all directors.
type Setting struct {
	// Name is the key, as in "share.prefer".
	Name string `json:"name"`
	// Value is for the operator. It may be cut, and is empty for a secret.
	Value string `json:"value,omitempty"`
	// Digest identifies the whole value.
	Digest string `json:"digest"`
}

// NewSetting returns a setting whose value may be shown.
func NewSetting(name, value string) Setting { return Setting{name, value, digestOf([]byte(value))} }

// NewOpaqueSetting returns a setting that is compared, and whose value is neither sent nor shown.
func NewOpaqueSetting(name, value string) Setting { return Setting{name, "", digestOf([]byte(value))} }

// forwardSettingName replaces ModeSettingName in a report of mode forward. A director of 0.6.0 calls
// that mode "auto" or "forward", and would be degraded by the other name.
const forwardSettingName = "share.mode (forward)"

// NewModeSetting returns the setting of the mode.
func NewModeSetting(mode string) Setting {
	if mode == "forward" {
		return NewSetting(forwardSettingName, mode)
	}
	return NewSetting(ModeSettingName, mode)
}

// listComparableSettings returns the report's settings, with one spelling for mode forward.
func (r *Report) listComparableSettings() []Setting {
	all := slices.Clone(r.Settings)
	for i, s := range all {
		if s.Name == forwardSettingName || s.Name == ModeSettingName && s.Value == "auto" {
			all[i] = NewSetting(ModeSettingName, "forward")
		}
	}
	return all
}

// findDifferences returns a problem for each setting in which directors differ, and for each
// daemon that only some of them have. A setting that a report lacks is not compared with it, so
// later releases can add settings.
func (s *Share) findDifferences() (all []Problem) {
	reporters := s.listReportingDirectors()
	var settings, daemons []string
	for _, m := range reporters {
		for _, setting := range m.Report.listComparableSettings() {
			settings = append(settings, setting.Name)
		}
		daemons = append(daemons, m.Report.Daemons...)
	}
	slices.Sort(settings)
	for _, name := range slices.Compact(settings) {
		if groups := describeValues(name, reporters); len(groups) > 1 && !slices.Contains(s.changingSettings, name) {
			p := Problem{
				Kind: KindSettingsDiffer, Level: Degraded, Effect: "the directors do not act alike",
				Cause: name + " differs: " + strings.Join(groups, "; "), Remedy: "make their files the same and reload; the log says if that takes a restart",
			}
			if name == ModeSettingName {
				// Equal files that name no mode can still differ, because the default depends on the release.
				p.About = []string{name}
				p.Remedy = "write one share.mode into all files, and restart saru where that changes the mode; clients notice nothing if it is the serving directors' mode"
			}
			all = append(all, p)
		}
	}
	slices.Sort(daemons)
	for _, daemon := range slices.Compact(daemons) {
		for _, m := range reporters {
			if !slices.Contains(m.Report.Daemons, daemon) {
				all = append(all, Problem{
					Kind: KindDaemonMissing, Level: Degraded, Directors: []string{m.Name}, Effect: effectLessRedundancy,
					Cause: "no " + daemon + " runs, unlike on other directors", Remedy: "run 'systemctl enable --now " + daemon + "' there",
				})
			}
		}
	}
	return all
}

func (s *Share) listReportingDirectors() []Member {
	return slices.DeleteFunc(s.sortMembersByName(), func(m Member) bool { return m.Report == nil || m.IsWitness || m.isMissing() })
}

// describeValues returns a text for each value that a setting has, with the directors that have it.
func describeValues(name string, reporters []Member) (groups []string) {
	var digests []string
	for _, m := range reporters {
		settings := m.Report.listComparableSettings()
		i := slices.IndexFunc(settings, func(s Setting) bool { return s.Name == name })
		if i < 0 {
			continue
		}
		setting := settings[i]
		if j := slices.Index(digests, setting.Digest); j >= 0 {
			groups[j] += ", " + m.Name
			continue
		}
		value := setting.Value
		if value == "" && len(groups) == 0 {
			value = "one value"
		} else if value == "" {
			value = "another"
		}
		digests, groups = append(digests, setting.Digest), append(groups, value+" on "+m.Name)
	}
	return groups
}
