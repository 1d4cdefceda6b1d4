package cli

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
)

func TestStartOfDaemonHidesItsFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "saru.toml")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(path, 0o644); err != nil {
		t.Fatal(err)
	}
	p := Program{Name: "saru", Run: func(context.Context, *slog.Logger, *Flags, func()) error { return nil }}
	root := p.DaemonCommand(new(Flags))
	root.SetArgs([]string{"run", "--config", path, "--log_facility", "-"})
	if err := root.ExecuteContext(t.Context()); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode() != 0o640 {
		t.Errorf("the file is %v, %v", info, err)
	}
}
