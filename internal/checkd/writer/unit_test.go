package writer

import (
	"os"
	"strings"
	"testing"

	"saru/internal/kernel/sysctl"
)

// systemd applies the setting whose path is the longest (systemd.exec(5)).
func TestSystemdUnitLetsCheckdWriteTheSysctlsOfIPVS(t *testing.T) {
	unit, err := os.ReadFile("../../../packaging/systemd/checkd.service")
	must(t, err)
	longest, writable := "", true
	for line := range strings.Lines(strings.ReplaceAll(string(unit), "ProtectKernelTunables=yes", "ReadOnlyPaths=/proc/sys")) {
		key, paths, _ := strings.Cut(line, "=")
		if key != "ReadOnlyPaths" && key != "ReadWritePaths" {
			continue
		}
		for path := range strings.FieldsSeq(paths) {
			if strings.HasPrefix(sysctl.Path(sysctl.IPVS), path+"/") && len(path) > len(longest) {
				longest, writable = path, key == "ReadWritePaths"
			}
		}
	}
	if !writable {
		t.Errorf("%s is read-only, so checkd can neither move flows nor sort servers", longest)
	}
}
