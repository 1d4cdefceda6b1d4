package released

import (
	"strings"
	"testing"
)

// The cached programs run, and they are the released ones.
func TestBinaries(t *testing.T) {
	ForEach(t, func(t *testing.T, r Release) {
		LongUnlessNewest(t, r)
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
