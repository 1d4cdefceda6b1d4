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
