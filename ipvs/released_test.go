package ipvs

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The state file of each release can be read. The files are as those releases wrote them,
// except for placeholders for the boot ID and the namespace.
func TestReleasedStateFilesAreReadable(t *testing.T) {
	now, err := newSavedSettings()
	if err != nil {
		t.Fatal(err)
	}
	for version, threshold := range map[string]string{"0.1.0": "0 0", "0.2.0": "3\t50", "0.3.0": "3\t50", "0.4.0": "3\t50", "0.5.0": "3\t50", "0.6.0": "3\t50"} {
		text, err := os.ReadFile(filepath.Join("testdata/released", version, "tap.json"))
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(t.TempDir(), "tap.json")
		if err := os.WriteFile(path, []byte(strings.NewReplacer("BOOT", now.BootID, "NETNS", now.Netns).Replace(string(text))), 0o600); err != nil {
			t.Fatal(err)
		}
		s, found, err := loadSavedSettings(path, now)
		if err != nil || !found || len(s.Sysctls) != 9 || s.Sysctls[6] != (sysctlValue{"sync_threshold", threshold}) {
			t.Errorf("%s: %+v, %v, %v", version, s, found, err)
		}
	}
}
