package released

import (
	"path/filepath"
	"testing"
)

// Programs are the paths of a release's programs. Version 0.1.0 has no checkd.
type Programs struct{ Saru, Syncd, Checkd string }

// Binaries returns the programs of a release. It builds them once, below .cache/released.
// A guest has no compiler: "make released" fills the cache before one boots.
func Binaries(t *testing.T, r Release) Programs {
	t.Helper()
	dir := cachedDir(t, r.Commit, func(dir string) {
		runCommand(t, checkout(t, r), releaseEnv, "go", "build", "-ldflags=-X main.version="+r.Commit, "-o", dir, "./cmd/...")
	})
	p := Programs{Saru: filepath.Join(dir, "saru"), Syncd: filepath.Join(dir, "syncd")}
	if r != V010 {
		p.Checkd = filepath.Join(dir, "checkd")
	}
	return p
}
