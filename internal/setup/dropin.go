package setup

import (
	"bytes"
	_ "embed"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// dropIn is a copy of packaging/systemd/saru-notify.conf, which a machine may lack because it is
// installed as documentation.
//
//go:embed saru-notify.conf
var dropIn []byte

const dropInPath = "/etc/systemd/system/saru.service.d/saru-notify.conf"

// dropInRequest is a line of saru.toml, so that it reaches the other directors, and is harmless
// to older releases there.
const dropInRequest = "# The programs below ran outside a sandbox, so 'saru init' installs the drop-in saru-notify.conf.\n"

// needsDropIn reports whether the shares run programs of the old setup, or watch files that
// saru.service hides. We cannot know what a program needs: even 'killall -0' fails in the sandbox.
func (p *clusterSpec) needsDropIn() bool {
	return slices.ContainsFunc(p.shares, func(s *shareSpec) bool {
		return len(s.resources) > 0 || len(s.scripts) > 0 && p.isSingle() || slices.ContainsFunc(s.trackers, func(t trackerSpec) bool { return t.needsDropIn })
	})
}

// installDropIn writes the drop-in below root, if the files ask for it and systemd runs. It leaves
// an existing one alone, so an empty file keeps the sandbox.
func (f Files) installDropIn(root string) (wrote bool, _ error) {
	if _, err := os.Stat(filepath.Join(root, "/run/systemd/system")); err != nil || !bytes.Contains(f[saruFileName], []byte("\n"+dropInRequest)) {
		return false, nil
	}
	path := filepath.Join(root, dropInPath)
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return false, err
	}
	return true, os.WriteFile(path, dropIn, 0o644)
}
