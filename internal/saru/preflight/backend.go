package preflight

import (
	"saru/internal/daemon/checklist"
	"saru/internal/saru/lanmode/filter"
	"saru/internal/saru/settings"
	"saru/partition/bpf"
)

// listBackendChoice lists what backend auto would take for the share s, and why. Like the
// daemon, it loads the program without CAP_PERFMON.
func listBackendChoice(l *checklist.List, s *settings.Share) {
	if s.Backend != settings.BackendAuto || !s.HasFilter() {
		return
	}
	err := bpf.CheckInterfaces(s.FilterConfig())
	if err == nil {
		err = bpf.Probe(bpf.Options{WithoutPerfmon: true})
	}
	backend, why := settings.BackendBPF, filter.BPFIsSafe
	if err != nil {
		backend, why = settings.BackendNftables, filter.DescribeBPFError(err)
	}
	l.Detailf("backend", "auto takes %s for share %d: %s", backend, s.ID, why)
}
