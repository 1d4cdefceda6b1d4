package sysctl

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"testing"
)

func parseNumber(b []byte) (int, error) { return strconv.Atoi(string(b)) }

func TestReadTrimsValueAndReportsMissingKey(t *testing.T) {
	if got, err := Read("kernel/ostype"); got != "Linux" || err != nil {
		t.Errorf("kernel/ostype: %q, %v", got, err)
	}
	if _, err := Read("net/no-such-key"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing key: %v", err)
	}
}

func TestUndoFileIsLoadedUntilRemoved(t *testing.T) {
	f := UndoFile(filepath.Join(t.TempDir(), "new directory", "undo"))
	if err := errors.Join(f.Store([]byte("1")), f.Store([]byte("2"))); err != nil {
		t.Fatal(err)
	}
	if got, found, err := LoadUndoFile(f, parseNumber); got != 2 || !found || err != nil {
		t.Errorf("after Store: %d, %t, %v", got, found, err)
	}
	if err := errors.Join(f.Remove(), f.Remove()); err != nil {
		t.Error(err)
	}
	if _, found, err := LoadUndoFile(f, parseNumber); found || err != nil {
		t.Errorf("after Remove: %t, %v", found, err)
	}
}

func TestFailedStoreKeepsOldContent(t *testing.T) {
	f := UndoFile(filepath.Join(t.TempDir(), "undo"))
	if err := errors.Join(f.Store([]byte("1")), os.Mkdir(string(f)+".new", 0o700)); err != nil {
		t.Fatal(err)
	}
	if f.Store([]byte("2")) == nil {
		t.Error("Store succeeded without its temporary file")
	}
	if got, _, err := LoadUndoFile(f, parseNumber); got != 1 || err != nil {
		t.Errorf("got %d, %v", got, err)
	}
}

func TestLoadDistinguishesCorruptFromUnreadableFile(t *testing.T) {
	dir := t.TempDir()
	f := UndoFile(filepath.Join(dir, "undo"))
	if err := f.Store([]byte("x")); err != nil {
		t.Fatal(err)
	}
	var corrupt *CorruptUndoFileError
	if _, found, err := LoadUndoFile(f, parseNumber); found || !errors.As(err, &corrupt) || !errors.Is(err, strconv.ErrSyntax) {
		t.Errorf("a corrupt file: %t, %v", found, err)
	}
	if _, found, err := LoadUndoFile(UndoFile(dir), parseNumber); found || err == nil || errors.As(err, &corrupt) {
		t.Errorf("a directory: %t, %v", found, err)
	}
}
