package released

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// Binaries returns the paths of saru and syncd of the first released version. It
// builds them once, into .cache/released. A guest has no compiler: "make released"
// fills the cache before one boots.
func Binaries(t *testing.T) (saru, syncd string) {
	t.Helper()
	cache := filepath.Join(root(t), ".cache", "released", first)
	if _, err := os.Stat(cache); err != nil {
		build(t, cache)
	}
	return filepath.Join(cache, "saru"), filepath.Join(cache, "syncd")
}

// build makes the folder cache. It appears complete or not at all, because tests
// run side by side.
func build(t *testing.T, cache string) {
	t.Helper()
	source := checkout(t)
	if err := os.MkdirAll(filepath.Dir(cache), 0o755); err != nil {
		t.Fatal(err)
	}
	tmp, err := os.MkdirTemp(filepath.Dir(cache), "build-")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(tmp)
	cmd := exec.Command("go", "build", "-trimpath", "-ldflags=-X main.version="+first, "-o", tmp, "./cmd/saru", "./cmd/syncd")
	cmd.Dir, cmd.Env = source, append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build version %s (for a guest, run 'make released' first): %v: %s", first, err, out)
	}
	if err := os.Rename(tmp, cache); err != nil && !errors.Is(err, fs.ErrExist) {
		t.Fatal(err)
	}
}

// checkout returns a temporary folder with the first released version's files.
// It skips the test in a copy without that history.
func checkout(t *testing.T) string {
	t.Helper()
	if out, err := exec.Command("git", "cat-file", "-e", first).CombinedOutput(); err != nil {
		t.Skipf("version %s is not in this copy's history: %v %s", first, err, out)
	}
	dir, archive := t.TempDir(), filepath.Join(t.TempDir(), "source.tar")
	for _, cmd := range []*exec.Cmd{
		exec.Command("git", "-C", root(t), "archive", "-o", archive, first),
		exec.Command("tar", "-C", dir, "-xf", archive),
	} {
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %v: %s", cmd, err, out)
		}
	}
	return dir
}

// root returns the folder of go.mod.
func root(t *testing.T) string {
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
