package main

import (
	"io"
	"os"
	"path/filepath"
	"testing"
)

// The file is hidden even if it is refused, or no daemon runs.
func TestReloadHidesTheFile(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "syncd.toml")
	if err := os.WriteFile(path, []byte("[control]\nsocket = '"+dir+"/sock'\n["), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(path, 0o644); err != nil {
		t.Fatal(err)
	}
	c := rootCommand()
	c.SetOut(io.Discard)
	c.SetArgs([]string{"reload", "--config", path})
	err := c.ExecuteContext(t.Context())
	if info, _ := os.Stat(path); info.Mode() != 0o640 {
		t.Errorf("the mode is %v; the command returned %v", info.Mode(), err)
	}
}
