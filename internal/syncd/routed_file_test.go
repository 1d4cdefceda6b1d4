package syncd

import (
	"testing"

	"saru/internal/syncd/settings"
)

// After an upgrade syncd must find the file that the earlier release wrote.
func TestRoutedFileKeepsItsReleasedName(t *testing.T) {
	s := &settings.Settings{ControlSocket: settings.DefaultFile().Control.Socket, SaruSocket: "/run/saru/saru.sock"}
	if got, want := routedFileOf(s), "/run/saru/syncd.routed.json"; got != want {
		t.Errorf("the file is %s, want %s", got, want)
	}
}
