package released

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"saru/test/lib/need"
)

// modulePath is the path under which tests import the newest release.
const modulePath = "saru/test/lib/released/newest"

// RunMixedVersionTest runs TestMixedVersions of the package that is being tested, with the newest
// release's code compiled beside it. tags are the build tags of that test. In the short form its
// long cases are left out.
//
// The release becomes a module of its own, which exists only for this compilation. Its
// saru/membership is saru/test/lib/released/newest/membership, and its saru/internal/seal is
// saru/test/lib/released/newest/inner/seal. It imports nothing of today's code, so today's packages
// may move and change their names. Only two things must hold: the release compiles with today's Go
// and today's versions of the libraries, and the test's adapter translates between the two sets of types.
func RunMixedVersionTest(t *testing.T, tags string) {
	t.Helper()
	module := cachedDir(t, Newest.Commit+"-module", func(dir string) { writeModule(t, checkout(t, Newest), dir) })
	read := func(dir, name string) []byte {
		text, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	dir := t.TempDir()
	mod := fmt.Appendf(read(repoRoot(t), "go.mod"), "require %s v0.0.0\nreplace %[1]s => %q\n", modulePath, module)
	sum := append(read(repoRoot(t), "go.sum"), read(module, "go.sum")...)
	if err := errors.Join(os.WriteFile(dir+"/go.mod", mod, 0o600), os.WriteFile(dir+"/go.sum", sum, 0o600)); err != nil {
		t.Fatal(err)
	}
	short := fmt.Sprint("-short=", !need.LongForm(t))
	out := runCommand(t, ".", nil, "go", "test", short, "-vet=off", "-count=1", "-timeout=0", "-tags", tags,
		"-mod=mod", "-modfile", dir+"/go.mod", "-run", "^TestMixedVersions$", "-v", ".")
	if !strings.Contains(out, "--- PASS: TestMixedVersions ") {
		t.Errorf("TestMixedVersions did not run:\n%s", out)
	}
}

// writeModule copies a release's source, and gives it modulePath. The folder internal gets another
// name, since nothing outside the module could import it.
func writeModule(t *testing.T, source, dir string) {
	t.Helper()
	imports := strings.NewReplacer(`"saru/internal/`, `"`+modulePath+`/inner/`, `"saru/`, `"`+modulePath+`/`)
	rewrite := func(path string, _ fs.DirEntry, err error) error {
		isModFile := path == filepath.Join(dir, "go.mod")
		if err != nil || !isModFile && filepath.Ext(path) != ".go" {
			return err
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if isModFile {
			return os.WriteFile(path, bytes.Replace(text, []byte("module saru"), []byte("module "+modulePath), 1), 0o644)
		}
		return os.WriteFile(path, []byte(imports.Replace(string(text))), 0o644)
	}
	err := errors.Join(os.CopyFS(dir, os.DirFS(source)), os.Rename(dir+"/internal", dir+"/inner"), filepath.WalkDir(dir, rewrite))
	if err != nil {
		t.Fatal(err)
	}
}
