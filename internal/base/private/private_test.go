package private

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func createPublicFile(t *testing.T, path, text string) {
	must(t, os.WriteFile(path, []byte(text), 0o644))
	must(t, os.Chmod(path, 0o644))
}

func expectMode(t *testing.T, path string, want fs.FileMode) {
	t.Helper()
	info, err := os.Stat(path)
	if must(t, err); info.Mode() != want {
		t.Errorf("%s has mode %v, want %v", filepath.Base(path), info.Mode(), want)
	}
}

func TestOnlyConfigurationAndItsCopiesAreRestricted(t *testing.T) {
	dir := t.TempDir()
	modes := map[string]fs.FileMode{
		"own.toml": 0o640, "saru.toml": 0o640, "saru.toml.old": 0o640, "checkd.toml~": 0o640,
		"keepalived.conf": 0o644, "notify.sh": 0o644, "other.toml": 0o644, "target": 0o644,
	}
	for name := range modes {
		createPublicFile(t, filepath.Join(dir, name), "")
	}
	must(t, os.Symlink("target", filepath.Join(dir, "syncd.toml")))
	must(t, RestrictConfigFiles(filepath.Join(dir, "keepalived.conf")))
	must(t, RestrictConfigFiles(filepath.Join(dir, "own.toml")))
	for name, want := range modes {
		expectMode(t, filepath.Join(dir, name), want)
	}
}

// A log to which the output is appended keeps its mode.
func TestOnlyNewOutputFileIsRestricted(t *testing.T) {
	for text, want := range map[string]fs.FileMode{"": 0o600, "a log": 0o644} {
		path := filepath.Join(t.TempDir(), "out")
		createPublicFile(t, path, text)
		file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
		must(t, err)
		RestrictOutput(file)
		must(t, file.Close())
		expectMode(t, path, want)
	}
}
