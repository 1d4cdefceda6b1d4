package programs

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"saru/internal/saru/api"
	"saru/test/lib/need"
	"saru/test/lib/released"
	"saru/test/lib/sarulab"
)

// writeOthersScript writes a script that another user owns. Each run adds its arguments to the file ran.
func writeOthersScript(l *sarulab.Lab, lastLine string) (script, ran string) {
	dir := l.TempDir()
	script, ran = filepath.Join(dir, "script"), filepath.Join(dir, "ran")
	l.Must(os.WriteFile(script, []byte("#!/bin/sh\necho \"$@\" >>"+ran+"\n"+lastLine+"\n"), 0o755))
	l.Must(os.Chown(script, 4242, 0))
	return script, ran
}

func expectNoRun(t *testing.T, ran string) {
	t.Helper()
	if text, err := os.ReadFile(ran); err == nil {
		t.Fatalf("root ran another user's script: %q", text)
	}
}

func TestRefusedTrackerKeepsTheShareUntilItRuns(t *testing.T) {
	t.Parallel()
	l := sarulab.New(t, 2, "")
	l.EditConfig("[share]", "[share]\nmode = 'single'\nprefer = ['d1']")
	d1, d2 := l.Nodes[0], l.Nodes[1]
	script, ran := writeOthersScript(l, "exit 1")
	for _, n := range l.Nodes {
		n.AppendTrackerConfig("[[track]]\nname = 'shop'\neffect = 'close'\ntimeout = '1m'\ncommand = 'sh " + script + "'")
	}
	l.StartEach()
	d2.Await(sarulab.IsServedBy("d1"))
	d1.AwaitStatusText("tracker shop is not run as root")
	d2.AwaitHealth(1, sarulab.HasProblem("tracker_setup", "d1", "d2"))
	expectNoRun(t, ran)

	l.Must(os.Chown(script, 0, 0))
	d1.AwaitStatusText("exits with status 1")
	d2.AwaitStatusText("exits with status 1")
}

// In an upgrade the standby is the first to refuse the script that asks for the primary.
func TestReleasedDirectorWithAPassOutranksARefusedOne(t *testing.T) {
	need.Long(t)
	t.Parallel()
	old := released.Binaries(t, released.Newest).Saru
	for name, key := range map[string]string{"close": "effect = 'close'", "weight": "weight = 50"} {
		t.Run(name, func(t *testing.T) {
			l := sarulab.New(t, 2, "")
			l.EditConfig("[share]", "[share]\nmode = 'single'\nprefer = ['d1']\npriorities = [110, 100]")
			d1, d2 := l.Nodes[0], l.Nodes[1]
			refused, _ := writeOthersScript(l, "exit 1")
			tracker := "[[track]]\nname = 'shop'\ntimeout = '1m'\n" + key + "\ncommand = "
			d1.AppendTrackerConfig(tracker + "'" + refused + "'")
			d2.AppendTrackerConfig(tracker + "'true'")
			d1.Start()
			d1.Await(sarulab.IsServedBy("d1"))
			d2.StartProgram(old)
			d1.Await(sarulab.IsServedBy("d2"))
		})
	}
}

// With invert, a refusal that counted as a failure of the command would make a primary.
func TestRefusedCheckShowsNoPrimary(t *testing.T) {
	t.Parallel()
	l := sarulab.New(t, 1, "")
	l.EditConfig("[share]", "[share]\nmode = 'single'")
	d1 := l.Nodes[0]
	script, ran := writeOthersScript(l, "exit 1")
	d1.AppendTrackerConfig("[[track]]\nname = 'db'\nprimary = true\ninvert = true\ntimeout = '1m'\ncommand = '" + script + "'")
	l.StartEach()
	d1.AwaitStatusText("because user 4242 can change " + script)
	d1.Await(sarulab.HasTracker("db", api.TrackerFailing))
	expectNoRun(t, ran)

	l.Must(os.Chown(script, 0, 0))
	d1.Await(sarulab.IsServedBy("d1"))
}

func TestRefusedResourceIsReportedOnAStandbyAndLeftToAnotherDirector(t *testing.T) {
	t.Parallel()
	l := sarulab.New(t, 2, "")
	l.EditConfig("[share]", "[share]\nmode = 'single'\nprefer = ['d1']")
	d1, d2 := l.Nodes[0], l.Nodes[1]
	refused, ranRefused := writeOthersScript(l, "")
	safe, ranSafe := writeOthersScript(l, "")
	l.Must(os.Chown(safe, 0, 0))
	d1.AppendTrackerConfig("[notify]\nresources = ['" + refused + "']")
	d2.AppendTrackerConfig("[notify]\nresources = ['" + safe + "']")
	l.StartEach()
	d1.AwaitStatusText("a failover would go without that program")
	l.Eventually("d2 starts the resource", func() string {
		if text, _ := os.ReadFile(ranSafe); !strings.Contains(string(text), "start") {
			return "its script has run for: " + string(text)
		}
		return ""
	})
	expectNoRun(t, ranRefused)
}

// The shell's process belongs to nobody, as does a server's worker.
func TestTrackerWithAUserWorksWithTheUnitsCapabilities(t *testing.T) {
	need.Programs(t, "setpriv")
	t.Parallel()
	l := sarulab.New(t, 1, "")
	d1 := l.Nodes[0]
	d1.AppendTrackerConfig(`[[track]]
name = "user"
command = "sh -c 'test $(id -un) = nobody'"
user = "nobody"
timeout = "1m"
[[track]]
name = "signal"
command = "sh -c 'setpriv --reuid 4242 sleep 1 & for i in $(seq 90); do [ $(stat -c %u /proc/$!) = 4242 ] && break; sleep .01; done; [ $i -lt 90 ] && kill -0 $!'"
timeout = "1m"`)
	capabilities := strings.ReplaceAll(" "+strings.ToLower(sarulab.UnitValue(t, "CapabilityBoundingSet")), " cap_", ",+")
	d1.StartNotifying("setpriv", "--no-new-privs", "--bounding-set", "-all"+capabilities)("READY=1")
	d1.Await(sarulab.HasTracker("user", api.TrackerPassing))
	d1.Await(sarulab.HasTracker("signal", api.TrackerPassing))
}
