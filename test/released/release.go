package released

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// A Release is a commit whose interfaces all later versions keep.
type Release struct{ Version, Commit string }

// These are all releases.
var (
	V010 = Release{"0.1.0", "78f6e5f"}
	V020 = Release{"0.2.0", "ab61ca1"}

	releases = []Release{V010, V020}
)

// ForEach runs a subtest for each release, the oldest first. Each is named after its version.
func ForEach(t *testing.T, test func(*testing.T, Release)) {
	t.Helper()
	for _, r := range releases {
		t.Run(r.Version, func(t *testing.T) { test(t, r) })
	}
}

// checkout returns a temporary folder with the files of a release. It skips the test in
// a copy without that history.
func checkout(t *testing.T, r Release) string {
	t.Helper()
	if out, err := exec.Command("git", "cat-file", "-e", r.Commit).CombinedOutput(); err != nil {
		t.Skipf("commit %s is not in this copy's history: %v %s", r.Commit, err, out)
	}
	dir, archive := t.TempDir(), filepath.Join(t.TempDir(), "source.tar")
	runCommand(t, repoRoot(t), nil, "git", "archive", "-o", archive, r.Commit)
	runCommand(t, dir, nil, "tar", "-xf", archive)
	return dir
}

// cachedDir returns the folder .cache/released/NAME, which fill makes at the first call.
// The folder appears complete or not at all, because tests run side by side.
func cachedDir(t *testing.T, name string, fill func(dir string)) string {
	t.Helper()
	cache := filepath.Join(repoRoot(t), ".cache", "released", name)
	if _, err := os.Stat(cache); err == nil {
		return cache
	}
	if err := os.MkdirAll(filepath.Dir(cache), 0o755); err != nil {
		t.Fatalf("%v; for a guest, run 'make released' first", err)
	}
	tmp, err := os.MkdirTemp(filepath.Dir(cache), "build-")
	if err != nil {
		t.Fatalf("%v; for a guest, run 'make released' first", err)
	}
	defer os.RemoveAll(tmp)
	fill(tmp)
	if err := os.Rename(tmp, cache); err != nil && !errors.Is(err, fs.ErrExist) {
		t.Fatal(err)
	}
	return cache
}

// releaseEnv builds a release as "make build" builds today's version. Without the paths
// of its temporary folder, a package that has not changed comes from Go's build cache.
var releaseEnv = []string{"CGO_ENABLED=0", "GOFLAGS=-trimpath"}

// runCommand runs a program in a folder, with additions to the environment, and returns its output.
func runCommand(t *testing.T, dir string, env []string, program string, args ...string) string {
	t.Helper()
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), env...)
	out, err := cmd.Output()
	if exit, is := errors.AsType[*exec.ExitError](err); is {
		t.Fatalf("%v: %v: %s%s", cmd, err, out, exit.Stderr)
	} else if err != nil {
		t.Fatalf("%v: %v", cmd, err)
	}
	return string(out)
}

// repoRoot returns the folder of go.mod.
func repoRoot(t *testing.T) string {
	t.Helper()
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for ; dir != "/"; dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
	}
	t.Fatal("no go.mod above the working directory")
	return ""
}

// Programs are the paths of a release's programs. Version 0.1.0 has no checkd.
type Programs struct{ Saru, Syncd, Checkd string }

// Binaries returns the programs of a release. It builds them once, below .cache/released.
// A guest has no compiler: "make released" fills the cache before one boots.
func Binaries(t *testing.T, r Release) Programs {
	t.Helper()
	dir := cachedDir(t, r.Commit, func(dir string) {
		runCommand(t, checkout(t, r), releaseEnv, "go", "build", "-ldflags=-X main.version="+r.Commit, "-o", dir, "./cmd/...")
	})
	p := Programs{Saru: filepath.Join(dir, "saru"), Syncd: filepath.Join(dir, "syncd")}
	if r != V010 {
		p.Checkd = filepath.Join(dir, "checkd")
	}
	return p
}

// DebianPackages returns a folder with what "make deb" of a release builds, uncompressed.
// Like Binaries it builds them once. Version 0.1.0 has no such target.
func DebianPackages(t *testing.T, r Release) string {
	t.Helper()
	return cachedDir(t, r.Commit+"-deb", func(dir string) {
		version := r.Version
		if r == V020 {
			// Its builds took their number from a tag, and there was none.
			count := runCommand(t, repoRoot(t), nil, "git", "rev-list", "--count", r.Commit)
			version = "0.0.0+" + strings.TrimSpace(count) + ".g" + r.Commit
		}
		runCommand(t, checkout(t, r), []string{"MAKEFLAGS="}, "make", "deb", "LEVEL=0", "VERSION="+version, "DIST="+dir)
	})
}
