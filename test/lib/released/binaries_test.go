package released

import (
	"strings"
	"testing"

	"saru/test/lib/need"
)

// The cached programs run, and they are the released ones.
func TestBinaries(t *testing.T) {
	append(List{V060}, releases...).ForEach(t, func(t *testing.T, r Release) {
		if r != V060 {
			LongUnlessNewest(t, r)
		}
		p := Binaries(t, r)
		for _, program := range []string{p.Saru, p.Syncd, p.Checkd} {
			if program == "" {
				continue
			}
			if out := runCommand(t, ".", nil, program, "--version"); !strings.Contains(out, r.Commit) {
				t.Errorf("%s --version: %s", program, out)
			}
		}
	})
}

// The packages for the upgrade tests must have the versions that operators have installed.
func TestBuildVersionIsThatOfTheReleasesOwnBuilds(t *testing.T) {
	want := map[Release]string{
		V020: "0.0.0+1030.gab61ca1", V030: "0.3.0+89.g3ea2e26", V040: "0.4.0+762.gb8db15b5", V050: "0.5.0+375.g46f3de1e",
	}
	Since(V020).ForEach(t, func(t *testing.T, r Release) {
		// The number counts earlier commits, which a shallow clone may lack.
		need.Commit(t, V010.Commit)
		if got := buildVersion(t, r); got != want[r] {
			t.Errorf("the version is %q, want %q", got, want[r])
		}
	})
}
