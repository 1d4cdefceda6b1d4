package released

import (
	"strings"
	"testing"

	"saru/test/lib/need"
)

// The cached programs run, and they are the released ones.
func TestBinaries(t *testing.T) {
	p := Binaries(t, Newest)
	for _, program := range []string{p.Saru, p.Syncd, p.Checkd} {
		if out := runCommand(t, ".", nil, program, "--version"); !strings.Contains(out, Newest.Commit) {
			t.Errorf("%s --version: %s", program, out)
		}
	}
}

// The packages for the upgrade tests must have the version that operators have installed.
func TestBuildVersionIsThatOfTheReleasesOwnBuilds(t *testing.T) {
	// The number counts earlier commits, which a shallow clone may lack.
	need.Commit(t, V010.Commit)
	if got, want := buildVersion(t, Newest), "0.6.0+383.g68cf3d7d"; got != want {
		t.Errorf("the version is %q, want %q", got, want)
	}
}
