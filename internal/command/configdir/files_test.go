package configdir

import (
	"os"
	"path/filepath"
	"testing"
)

func TestConcurrentlyCreatedFileIsNotOverwritten(t *testing.T) {
	path := filepath.Join(t.TempDir(), SaruFile)
	must(t, os.WriteFile(path, []byte("mine"), 0o600))
	err := Files{SaruFile: []byte("new")}.publish([]string{SaruFile}, filepath.Dir(path), t.TempDir())
	if text, _ := os.ReadFile(path); err == nil || string(text) != "mine" {
		t.Errorf("%q, %v", text, err)
	}
}

// Any file may get a password later, from an editor that keeps its mode.
func TestNewFilesArePrivate(t *testing.T) {
	dir, files := t.TempDir(), Files{SaruFile: []byte("# a"), SyncdFile: []byte("# b")}
	must(t, files.publish(files.Names(), dir, t.TempDir()))
	files[CheckdFile] = []byte("# c")
	updateFolder(t, dir, files)
	for _, name := range files.Names() {
		info, err := os.Stat(filepath.Join(dir, name))
		if must(t, err); info.Mode() != 0o600 {
			t.Errorf("%s has mode %v", name, info.Mode())
		}
	}
}

func TestValidationResolvesPathsRelativeToCheckdFile(t *testing.T) {
	l, dir := NewLoader(), t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, "www.cf"), []byte("virtual=10.9.0.100:80\n\treal=192.168.6.4:80 masq\n"), 0o600))
	if _, err := (Files{CheckdFile: []byte(`ldirectord = "gone.cf"`)}).Write(t.Context(), l, dir); err == nil {
		t.Error("a missing file was accepted")
	}
	_, err := Files{CheckdFile: []byte(`ldirectord = "www.cf"`)}.Write(t.Context(), l, dir)
	must(t, err)
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
