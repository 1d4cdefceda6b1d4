package ipvs

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The kernel's settings that a released syncd saved before it crashed are put back. Each
// file is as that version wrote it, but for where it is valid.
func TestReleasedState(t *testing.T) {
	now, err := here()
	if err != nil {
		t.Fatal(err)
	}
	for version, threshold := range map[string]string{"0.1.0": "0 0", "0.2.0": "3\t50"} {
		text, err := os.ReadFile(filepath.Join("testdata/released", version, "tap.json"))
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(t.TempDir(), "tap.json")
		if err := os.WriteFile(path, []byte(strings.NewReplacer("BOOT", now.Boot, "NETNS", now.Netns).Replace(string(text))), 0o600); err != nil {
			t.Fatal(err)
		}
		s, found, err := loadSaved(path, now)
		if err != nil || !found || len(s.Sysctls) != 9 || s.Sysctls[6] != (setting{"sync_threshold", threshold}) {
			t.Errorf("%s: %+v, %v, %v", version, s, found, err)
		}
	}
}
