package guides

import (
	"os/exec"
	"path/filepath"
	"testing"

	"saru/test/lib/fixture/pagetest"
)

type step = pagetest.Step

// readSteps returns the commands of a page's sections with the given titles, or of all.
func readSteps(t *testing.T, page string, titles ...string) []step {
	t.Helper()
	steps := pagetest.ReadSteps(t, repoPath(t, page), titles...)
	for i := range steps {
		steps[i].Command = translateDiff(steps[i].Command)
	}
	return steps
}

// testedSections has the sections whose commands the tests run, by page.
var testedSections = map[string][]string{
	"README.md":                {"Try and test", "A pair"},
	"docs/installing.md":       {"From the source", "From a tarball", "Upgrading", "Removing"},
	"docs/guide-new.md":        {"Real servers", "Directors", "A better health check", "Maintenance", "At a failure", "More throughput", "Changing to mode spread", "The router's route"},
	"docs/changes.md":          {"Changing the configuration", "Real servers", "Virtual addresses", "Directors"},
	"docs/keys.md":             {"Changing the key"},
	"docs/guide-keepalived.md": {"An active and a standby", "Convert", "Hand over", "With virtual servers", "Clean up", "Letting all directors serve", "Converting straight to active/active", "Going back"},
	"docs/guide-heartbeat.md":  {"From heartbeat with resources", "From heartbeat with ldirectord", "Convert the load balancers", "Switch the load balancers"},
	"docs/guide-database.md":   {"With Patroni", "A switchover with Patroni", "By hand", "A switchover by hand", "A failover by hand", "The old primary's return", "Two primaries", "When only one host boots", "Replacing a dead host", "Replacing a dead host with Patroni", "An address for readers", "Promoting from a notify script"},
	"docs/guide-nat.md":        {"Full NAT", "NAT", "At a failure"},
	"docs/guide-routed.md":     {"Real servers", "Directors", "BGP", "Maintenance", "At a failure"},
	"docs/guide-proxy.md":      {"A new pair", "At a failure", "An active/active pair"},
	"docs/guide-anycast.md":    {"A site with a name server"},
	"docs/guide-clouds.md":     {"The provider's pass-through load balancer"},
}

func TestEveryCommandInTheGuidesIsTested(t *testing.T) {
	for page, titles := range testedSections {
		if all, some := readSteps(t, page), readSteps(t, page, titles...); len(all) != len(some) {
			t.Errorf("%s has commands outside of %q, which no test runs", page, titles)
		}
	}
}

func TestFirstClusterTakesFewCommands(t *testing.T) {
	if n := len(readSteps(t, "README.md", "A pair")); n >= 10 {
		t.Errorf("%d commands on all machines together", n)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// repoPath returns the absolute form of a path in the repository.
func repoPath(t *testing.T, path string) string {
	abs, err := filepath.Abs(filepath.Join("../../..", path))
	must(t, err)
	return abs
}

// sh runs a script in dir, and returns its output.
func sh(t *testing.T, dir, script string, args ...string) string {
	t.Helper()
	cmd := exec.Command("bash", append([]string{"-euo", "pipefail", "-c", script, "bash"}, args...)...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}
