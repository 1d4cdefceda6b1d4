package checkd

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"saru/internal/checkd/loader"
)

// ldirectord's callback exists to copy the file to the other director. If that copy were
// a change, the two would send it back and forth without end.
func TestRewrittenFileWithSameContentNeedsNoReload(t *testing.T) {
	s := configSource{path: filepath.Join(t.TempDir(), "ldirectord.cf"), loader: loader.Loader{Files: loader.OSFiles{}}}
	last := ""
	for i, text := range []string{"virtual=1", "virtual=1", "virtual=2", "wrong", "wrong", "virtual=2"} {
		if err := errors.Join(os.WriteFile(s.path+"~", []byte(text), 0o600), os.Rename(s.path+"~", s.path)); err != nil {
			t.Fatal(err)
		}
		if stale := i == 0 || s.needsReload() || s.needsReload(); stale != (text != last) {
			t.Errorf("%q after %q: stale is %t", text, last, stale)
		} else if stale {
			s.load(t.Context())
		}
		last = text
	}
}
