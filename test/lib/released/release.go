package released

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"saru/test/lib/need"
)

// A Release is a commit whose stored files all later versions read. Commit has as many digits as the
// version of the release's own builds.
type Release struct{ Version, Commit string }

// These are all releases.
var (
	V010 = Release{"0.1.0", "78f6e5f"}
	V020 = Release{"0.2.0", "ab61ca1"}
	V030 = Release{"0.3.0", "3ea2e26"}
	V040 = Release{"0.4.0", "b8db15b5"}
	V050 = Release{"0.5.0", "46f3de1e"}
	V060 = Release{"0.6.0", "68cf3d7d"}

	releases = List{V010, V020, V030, V040, V050, V060}
)

// Newest is the one release that works in a cluster with today's programs, and whose manual still
// holds. Tests run no other release, and read only the stored files of the others.
var Newest = V060

// Before reports whether r is older than another release.
func (r Release) Before(other Release) bool {
	return slices.Index(releases, r) < slices.Index(releases, other)
}

// A List has releases, the oldest first.
type List []Release

// Since returns a release and all later ones. It is for something that older releases do not have.
func Since(oldest Release) List { return releases[slices.Index(releases, oldest):] }

// ForEach runs a subtest for each release, the oldest first. Each is named after its version.
func ForEach(t *testing.T, test func(*testing.T, Release)) {
	t.Helper()
	releases.ForEach(t, test)
}

// ForEach runs a subtest for each release of the list.
func (l List) ForEach(t *testing.T, test func(*testing.T, Release)) {
	t.Helper()
	for _, r := range l {
		t.Run(r.Version, func(t *testing.T) { test(t, r) })
	}
}

// checkout returns a temporary folder with the files of a release. It skips the test in
// a copy without that history.
func checkout(t *testing.T, r Release) string {
	t.Helper()
	need.Commit(t, r.Commit)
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
	// "make check" reads what "sudo make test-full" has built.
	if err := os.Chmod(tmp, 0o755); err != nil {
		t.Fatal(err)
	}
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

// Programs are the paths of a release's programs.
type Programs struct{ Saru, Syncd, Checkd string }

// Binaries returns the programs of a release. It builds them once, below .cache/released.
// A guest has no compiler: "make released" fills the cache before one boots.
func Binaries(t *testing.T, r Release) Programs {
	t.Helper()
	dir := cachedDir(t, r.Commit, func(dir string) {
		runCommand(t, checkout(t, r), releaseEnv, "go", "build", "-ldflags=-X main.version="+r.Commit, "-o", dir, "./cmd/...")
	})
	return Programs{Saru: filepath.Join(dir, "saru"), Syncd: filepath.Join(dir, "syncd"), Checkd: filepath.Join(dir, "checkd")}
}

// DebianPackages returns a folder with what "make deb" of a release builds, uncompressed.
// Like Binaries it builds them once.
func DebianPackages(t *testing.T, r Release) string {
	t.Helper()
	return cachedDir(t, r.Commit+"-deb", func(dir string) {
		source := checkout(t, r)
		runCommand(t, source, []string{"MAKEFLAGS="}, "make", "deb", "LEVEL=0", "VERSION="+buildVersion(t, r), "DIST="+dir)
	})
}

// buildVersion returns what a build in a clone of the release's commit calls itself.
func buildVersion(t *testing.T, r Release) string {
	t.Helper()
	git := func(args ...string) string { return strings.TrimSpace(runCommand(t, repoRoot(t), nil, "git", args...)) }
	const file = "internal/daemon/cli/VERSION"
	// This is the rule of packaging/dist/version.sh. A commit that only moved the file did not write the number.
	writers := git("log", "--follow", "-M100%", "--diff-filter=AM", "--format=%H", r.Commit, "--", file)
	numbered, _, _ := strings.Cut(writers, "\n")
	if count := git("rev-list", "--count", numbered+".."+r.Commit); count != "0" {
		return r.Version + "+" + count + ".g" + r.Commit
	}
	return r.Version
}
