package released

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// apidiff says what programs that compile with an older version of a module lose.
const apidiff = "golang.org/x/exp/cmd/apidiff@v0.0.0-20261211212107-2c960c75c82f"

// meant are numbers that say how much there is of something, which may change.
var meant = []string{"./conntable.Outcomes: value changed", "./ipvs/usersync.ReceiveBuffer: value changed"}

// Whoever imports the packages outside internal/ and test/ compiles with this version
// as with the first one.
func TestExportedIdentifiers(t *testing.T) {
	dir := t.TempDir()
	run := func(in, name string, args ...string) string {
		t.Helper()
		cmd := exec.Command(name, args...)
		cmd.Dir, cmd.Env = in, append(os.Environ(), "GOBIN="+dir)
		var says bytes.Buffer
		cmd.Stderr = &says
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%s: %v: %s", name, err, &says)
		}
		return string(out)
	}
	old, api := checkout(t), filepath.Join(dir, "api")
	run("../..", "go", "install", apidiff)
	run(old, filepath.Join(dir, "apidiff"), "-m", "-w", api, "saru")
	for line := range strings.Lines(run("../..", filepath.Join(dir, "apidiff"), "-m", "-incompatible", api, "saru")) {
		what := strings.TrimPrefix(strings.TrimSpace(line), "- ")
		may := func(known string) bool { return strings.HasPrefix(what, known) }
		if !may("./test/") && !may("package saru/test/") && !may("./cmd/") && !slices.ContainsFunc(meant, may) {
			t.Errorf("since %s: %s", first, what)
		}
	}
}
