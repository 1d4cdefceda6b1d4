package daemons

import (
	"os"
	"testing"
)

// The saru of 0.3.0 notes by these empty files that a daemon has run since the boot.
func TestReleasedMarkersOfDaemonsAreFound(t *testing.T) {
	socket := t.TempDir() + "/saru.sock"
	for daemon, suffix := range map[string]string{"syncd": ".syncd-seen", "checkd": ".checkd-seen"} {
		if err := os.WriteFile(socket+suffix, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if !newPresence(&Config{MarkerPrefix: socket}, daemon).IsExpected() {
			t.Errorf("%s is not expected", daemon)
		}
	}
}
