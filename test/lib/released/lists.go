// Package released lets tests check that the newest release works beside today's programs,
// that the names in its manual still exist, and that the stored files of all releases still open.
//
// What must hold: every entry of a list in testdata/released, and every capture, comes from the
// code of a released commit. With RELEASE=1 in its environment a test adds new entries, and removes none.
package released

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// listDir is the folder of a package's lists.
const listDir = "testdata/released"

// Lines returns the lines of a list.
func Lines(t *testing.T, list string) []string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(listDir, list))
	if err != nil {
		t.Fatal(err)
	}
	return strings.Split(strings.TrimSpace(string(text)), "\n")
}

// CheckOffered fails t for each line of a list that is missing from offered, which describes
// the present version.
func CheckOffered(t *testing.T, list string, offered []string) {
	t.Helper()
	if os.Getenv("RELEASE") != "" {
		extendList(t, list, offered)
	}
	for _, line := range Lines(t, list) {
		// An optional field may become a mandatory one.
		if !slices.Contains(offered, line) && !slices.Contains(offered, strings.TrimSuffix(line, optionalSuffix)) {
			t.Errorf("%s/%s: a released version has %q; keep it if the manual shows it", listDir, list, line)
		}
	}
}

func extendList(t *testing.T, list string, offered []string) {
	t.Helper()
	path := filepath.Join(listDir, list)
	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		t.Fatal(err)
	}
	all := append(strings.Split(strings.TrimSpace(string(text)), "\n"), offered...)
	slices.Sort(all)
	text = []byte(strings.TrimSpace(strings.Join(slices.Compact(all), "\n")) + "\n")
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, text, 0o644)); err != nil {
		t.Fatal(err)
	}
}
