package released

import (
	"os/exec"
	"strings"
	"testing"
)

// The cached programs run, and they are the released ones.
func TestBinaries(t *testing.T) {
	saru, syncd := Binaries(t)
	for _, program := range []string{saru, syncd} {
		if out, err := exec.Command(program, "--version").CombinedOutput(); err != nil || !strings.Contains(string(out), first) {
			t.Errorf("%s --version: %v: %s", program, err, out)
		}
	}
}
