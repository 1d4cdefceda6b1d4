package routedmode

import (
	"os"
	"path/filepath"
	"testing"

	"saru/internal/saru/mode"
	"saru/internal/saru/settings"
)

// A director that crashed while it started has left this marker, which withholds the next run's route.
func TestReleasedStartMarkerIsFound(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "saru.sock")
	if err := os.WriteFile(socket+".route-1-starting", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	m := New(mode.Config{Settings: settings.NewLive(&settings.Share{ID: 1, ControlSocket: socket}, nil)}, nil, nil)
	if m.markStart() {
		t.Errorf("the marker is now %s", m.startMarkerPath())
	}
}
