package preflight

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"saru/health"
	"saru/internal/checkd/settings"
	"saru/internal/daemon/checklist"
)

func TestSysctlAdviceWarnsOnceForEachSysctl(t *testing.T) {
	for _, c := range []struct {
		virtual            health.Virtual
		quiesce, sysctlOff bool
		want               string
	}{
		{health.Virtual{}, true, true, ""},
		{health.Virtual{}, false, true, "expire_nodest_conn"},
		{health.Virtual{Persistent: time.Minute}, true, true, "expire_quiescent_template"},
		{health.Virtual{Persistent: time.Minute}, true, false, ""},
		{health.Virtual{Scheduler: "mh"}, true, true, ""},
		{health.Virtual{Scheduler: "dh"}, true, true, "expire_nodest_conn"},
		{health.Virtual{ID: health.ServiceID{Protocol: "udp"}}, false, true, ""},
	} {
		s := health.Service{Virtual: c.virtual, Servers: []health.Server{{Quiesce: c.quiesce, Probes: []*health.TargetCheck{{}}}}}
		got := sysctlAdvice(&health.Config{Services: []health.Service{s, s}}, func(string) bool { return c.sysctlOff })
		if len(got) != min(len(c.want), 1) || !strings.Contains(strings.Join(got, ""), c.want) {
			t.Errorf("%+v: %q", c, got)
		}
	}
}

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
