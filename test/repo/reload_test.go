package repo

import (
	"os"
	"regexp"
	"testing"
)

// With a "-" before the command, systemd would report a refused file as an applied one.
func TestRefusalFailsTheReloadOfAUnit(t *testing.T) {
	for _, daemon := range []string{"saru", "syncd", "checkd"} {
		unit, err := os.ReadFile("../../packaging/systemd/" + daemon + ".service")
		if err != nil {
			t.Fatal(err)
		}
		if !regexp.MustCompile(`(?m)^ExecReload=/usr/sbin/` + daemon + ` reload\b`).Match(unit) {
			t.Errorf("%s.service does not pass on the status of '%[1]s reload'", daemon)
		}
	}
}

// The daemons and their reload commands see /etc read-only.
func TestReloadOfAUnitHidesTheFiles(t *testing.T) {
	for _, daemon := range []string{"saru", "syncd", "checkd"} {
		unit, err := os.ReadFile("../../packaging/systemd/" + daemon + ".service")
		if err != nil || !regexp.MustCompile(`(?m)^ExecReload=-\+\S+ restrict-files$`).Match(unit) {
			t.Errorf("%s.service hides no file at a reload: %v", daemon, err)
		}
	}
}
