package preflight

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"saru/health"
	"saru/internal/checkd/settings"
	"saru/internal/daemon/checklist"
)

func TestCheckCommandNamesUnusableSecretFiles(t *testing.T) {
	good, missing := t.TempDir()+"/good", t.TempDir()+"/missing"
	if err := os.WriteFile(good, []byte("sesame\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	s := new(settings.Settings)
	for _, path := range []string{good, missing} {
		c := &health.Check{Name: filepath.Base(path), Kind: "pop", Protocol: &health.Mailbox{User: "ann", PasswordFile: path}}
		s.Probes = append(s.Probes, &health.TargetCheck{Check: c}, &health.TargetCheck{Check: c})
	}
	var out strings.Builder
	// The comparison fails on a machine without IPVS, but only after the warnings.
	var l checklist.List
	_ = CompareWithKernel(&l, s)
	l.PrintAll(&out)
	if got := out.String(); strings.Count(got, "cannot run") != 1 || !strings.Contains(got, "check missing cannot run: password_file: open "+missing) {
		t.Error(got)
	}
}
