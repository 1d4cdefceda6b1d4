//go:build !mutants

package membership

import (
	"os/exec"
	"strings"
	"testing"

	"saru/test/need"
)

func inject(m mutant) injectedBugs {
	if m != 0 {
		panic(`a mutant needs the build tag "mutants"`)
	}
	return injectedBugs{}
}

// This build has no mutants, so the test runs the test of the same name in a build that has them.
func TestMutantsAreCaught(t *testing.T) {
	need.Slow(t)
	out, err := exec.CommandContext(t.Context(), "go", "test", "-vet=off", "-count=1", "-timeout=0", "-tags=sim,mutants", "-run=^TestMutantsAreCaught$", "-v", ".").CombinedOutput()
	if err != nil || !strings.Contains(string(out), "--- PASS: TestMutantsAreCaught ") {
		t.Fatalf("%v\n%s", err, out)
	}
}
