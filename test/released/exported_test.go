package released

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// apidiff says what programs that compile with an older version of a module lose.
const apidiff, apidiffVersion = "golang.org/x/exp/cmd/apidiff", "v0.0.0-20261211212107-2c960c75c82f"

// meant are numbers that say how much there is of something, which may change.
var meant = []string{"./conntable.Outcomes: value changed", "./ipvs/usersync.ReceiveBuffer: value changed"}

// A program that imports the packages outside internal/ and test/ compiles with this
// version as with each release.
//
// apidiff takes one pattern of packages, so it runs once for each folder at the top. That
// spares compiling the daemons and the lab. It and the releases' interfaces are cached.
func TestExportedIdentifiers(t *testing.T) {
	tool := filepath.Join(cached(t, "apidiff-"+apidiffVersion, func(dir string) {
		run(t, ".", []string{"GOBIN=" + dir}, "go", "install", apidiff+"@"+apidiffVersion)
	}), "apidiff")
	writeInterfaces := func(source, to string, env []string) {
		for _, folder := range publicFolders(t, source) {
			run(t, source, env, tool, "-m", "-w", filepath.Join(to, folder), "saru/"+folder)
		}
	}
	today := t.TempDir()
	writeInterfaces(root(t), today, nil)
	for _, r := range releases {
		old := cached(t, r.Commit+"-apidiff-"+apidiffVersion, func(dir string) { writeInterfaces(checkout(t, r), dir, releaseEnv) })
		folders, err := os.ReadDir(old)
		if err != nil || len(folders) == 0 {
			t.Fatalf("%s has no interfaces: %v", old, err)
		}
		for _, f := range folders {
			for line := range strings.Lines(run(t, ".", nil, tool, "-m", "-incompatible", filepath.Join(old, f.Name()), filepath.Join(today, f.Name()))) {
				what := strings.TrimPrefix(strings.TrimSpace(line), "- ")
				if !slices.ContainsFunc(meant, func(known string) bool { return strings.HasPrefix(what, known) }) {
					t.Errorf("since %s: %s", r.Version, what)
				}
			}
		}
	}
}

// publicFolders returns the folders at the top of a source tree that have packages for others.
func publicFolders(t *testing.T, source string) (all []string) {
	t.Helper()
	for path := range strings.FieldsSeq(run(t, source, nil, "go", "list", "-find", "./...")) {
		folder, _, _ := strings.Cut(strings.TrimPrefix(path, "saru/"), "/")
		if !slices.Contains(all, folder) && !slices.Contains([]string{"cmd", "internal", "test"}, folder) {
			all = append(all, folder)
		}
	}
	return all
}
