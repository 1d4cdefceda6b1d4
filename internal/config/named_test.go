package config

import (
	"strings"
	"testing"
)

func TestErrorsInSectionsThatTheUserNames(t *testing.T) {
	type check struct {
		Hidden   int      `toml:"-"`
		Interval Duration `toml:"interval,omitempty"`
	}
	for text, want := range map[string]string{
		"[check.web]\nintervl = 1":  `did you mean "check.web.interval"?`,
		"[check.web]\nx = 1":        "[check.web] has interval",
		"[check.web]\ninterval = 5": "check.web.interval = 5 has no unit",
		"interval = 5":              "it belongs below [check.NAME]",
	} {
		var f struct {
			Checks map[string]*check `toml:"check,omitempty"`
		}
		if err := Parse("f", text, &f); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}
