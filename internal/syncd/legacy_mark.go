package syncd

import (
	"fmt"
	"net/url"
	"os"
	"path/filepath"

	"github.com/google/renameio/v2"

	"saru/internal/base/input"
	"saru/internal/syncd/settings"
)

// A legacyMark is the file that says that all directors have run syncd. It outlives a reboot, so that
// a director which starts while its peer is down does not speak the kernel's protocol again.
type legacyMark struct {
	path string
	// text differs for another cluster on the same machine, which has its own migration.
	text string
}

func newLegacyMark(s *settings.Settings, node string) legacyMark {
	return legacyMark{
		path: settings.LegacyMarkPrefix() + url.PathEscape(node),
		text: fmt.Sprintf("%x %s\n", s.Keys.DeriveSeed("legacy mark", 8), s.ControlSocket),
	}
}

func (m legacyMark) IsSet() bool {
	text, _ := input.ReadFile(m.path, input.MaxFileSize)
	return string(text) == m.text
}

func (m legacyMark) Set() error {
	if err := os.MkdirAll(filepath.Dir(m.path), 0o755); err != nil {
		return err
	}
	return renameio.WriteFile(m.path, []byte(m.text), 0o600)
}

func (m legacyMark) String() string { return m.path }
