package guides

import (
	"slices"
	"strings"
	"testing"

	"saru/test/lib/need"
	"saru/test/lib/released"
)

// For a release, test/suites/wholemachines makes the same upgrade.
func TestRollingUpgradeFromReleaseLosesNoConnection(t *testing.T) {
	need.Variation(t)
	old := released.Newest
	directors := []string{"d1", "d2", "d3"}
	s, _ := newDirectRoutingSite(t, "docs/installing.md", releasedLayer, directors...)
	s.mustRun("d1", "saru init --address 10.9.0.100:80 --servers 10.9.0.21,10.9.0.22 --peers 10.9.0.3,10.9.0.4 --start")
	for _, addr := range []string{"10.9.0.3", "10.9.0.4"} {
		s.mustRun("d1", "saru init --export | ssh "+addr+" saru init --import --start")
	}
	s.repeatUntil("d1", "saru health", "3 of 3 directors serve")
	before := s.awaitConnsTo(vip, "r1", "r2")
	for _, d := range directors {
		s.RunStep(step{Host: d, Command: "saru version", WantOutput: old.Commit})
		// dpkg would ask about the scripts that director.sh has put aside.
		s.mustRun(d, "mv /etc/init.d.aside/{saru,syncd,checkd} /etc/init.d")
	}

	load := s.startLoad(vip, before)
	s.runSections("Upgrading")
	opened := load.stopOpening()
	for _, d := range directors {
		// A daemon that was not restarted would still run the file that dpkg has deleted.
		s.mustRun(d, `for daemon in saru syncd checkd; do
			[ /proc/$(systemctl show -P MainPID $daemon)/exe -ef /usr/sbin/$daemon ]
			[ $(systemctl show -P NRestarts $daemon) = 0 ]
		done`)
		if out := s.mustRun(d, "saru version"); strings.Contains(out, old.Commit) {
			t.Fatalf("%s still has %s", d, out)
		}
	}
	s.repeatUntil("d1", "saru health", "3 of 3 directors serve")

	// d1 was upgraded first, so it has received connections from both versions.
	all := slices.Concat(before, opened)
	s.awaitMirrored("d1", all)
	s.Machine("d2").Unplug()
	s.repeatUntil("d1", "saru health || true", "2 of 3 directors serve")
	s.Machine("d3").Unplug()
	s.repeatUntil("d1", "saru health || true", "1 of 3 directors serve")
	s.awaitConnsTo(vip, "r1", "r2")
	load.stop()
	s.assertConnsAlive(all)
}
