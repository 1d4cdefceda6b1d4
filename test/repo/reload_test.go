package repo

import (
	"os"
	"regexp"
	"testing"
)

// In 0.1.0 and 0.2.0 these reloads succeed whatever the file holds. If they failed, then
// "systemctl reload saru || systemctl restart saru" would stop a director for a typing error.
func TestRefusalDoesNotFailTheReloadOfAUnit(t *testing.T) {
	for _, daemon := range []string{"saru", "syncd"} {
		unit, err := os.ReadFile("../../packaging/systemd/" + daemon + ".service")
		if err != nil {
			t.Fatal(err)
		}
		if !regexp.MustCompile(`(?m)^ExecReload=-`).Match(unit) {
			t.Errorf("%s.service does not ignore the status of its ExecReload", daemon)
		}
	}
}
