package saru

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"saru/internal/saru/prober"
	"saru/internal/saru/settings"
)

// A share that is added is spoken of: nothing else says that it is not served.
func TestReloadTellsOfNewShares(t *testing.T) {
	path := filepath.Join(t.TempDir(), "saru.toml")
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("[share]\nid = 1\n")
	s, err := settings.Load(path)
	if err != nil {
		t.Fatal(err)
	}
	d := &daemon{settings: s, file: s.File, log: slog.New(slog.DiscardHandler), clients: &prober.Monitor{}}
	d.clients.SetMode(settings.ProbeAct)
	d.Path = path
	for _, step := range []struct{ text, says string }{
		{"[share]\nid = 1\n", "the configuration was reloaded; nothing has changed"},
		{"[[share]]\nid = 1\n[[share]]\nid = 2\n", "share 2 is new; restart saru to apply the change"},
		{"[share]\nid = 1\nprobe = \"off\"\n", "share.probe is off, was act"},
	} {
		write(step.text)
		if err := d.reload(t.Context()); err != nil {
			t.Fatal(err)
		}
		last, _ := d.events.After(0, 1)
		if len(last) != 1 || last[0].Text != step.says {
			t.Errorf("it says %+v, want %q", last, step.says)
		}
	}
	if d.clients.Probing() {
		t.Error("other directors are still tried")
	}
}
