package cli

import (
	"regexp"
	"runtime/debug"
	"testing"
)

func TestVersionIsTheLinkersOrTheReleases(t *testing.T) {
	if got := Version("1.2.3+4.gabc"); got != "1.2.3+4.gabc" {
		t.Errorf("with a linked version: %q", got)
	}
	if got := Version(""); !regexp.MustCompile(`^\d+\.\d+\.\d+\S*$`).MatchString(got) {
		t.Errorf("without one: %q", got)
	}
}

func TestPlainBuildNamesItsCommit(t *testing.T) {
	commit := debug.BuildSetting{Key: "vcs.revision", Value: "1a2b3c4d5e6f"}
	for want, settings := range map[string][]debug.BuildSetting{
		"1.2.0":                nil,
		"1.2.0+g1a2b3c4":       {commit, {Key: "vcs.modified", Value: "false"}},
		"1.2.0+g1a2b3c4+dirty": {commit, {Key: "vcs.modified", Value: "true"}},
	} {
		if got := formatVersion("1.2.0", settings); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
