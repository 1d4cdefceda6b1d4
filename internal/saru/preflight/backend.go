package preflight

import (
	"errors"
	"strings"

	"saru/internal/daemon/checklist"
	"saru/internal/saru/settings"
	"saru/partition/bpf"
	"saru/partition/nft"
)

// BPFIsSafe is the reason why backend auto takes BPF.
const BPFIsSafe = "the kernel and the interfaces allow it"

// DescribeBPFError returns an error of package bpf as one line for an operator.
func DescribeBPFError(err error) string {
	text := strings.NewReplacer("bpf: ", "", "\n", "; ").Replace(err.Error())
	if errors.Is(err, nft.ErrNotSupported) && !errors.Is(err, bpf.ErrNeedsPerfmon) {
		text += "; BPF needs " + bpfRequirements
	}
	return text
}

// listBackendChoice lists what backend auto would take for the share s, and why. Like the
// daemon, it loads the program without CAP_PERFMON.
func listBackendChoice(l *checklist.List, s *settings.Share) {
	if s.Backend != settings.BackendAuto || !s.HasLAN() {
		return
	}
	err := bpf.CheckInterfaces(s.FilterConfig())
	if err == nil {
		err = bpf.Probe(bpf.Options{WithoutPerfmon: true})
	}
	backend, why := settings.BackendBPF, BPFIsSafe
	if err != nil {
		backend, why = settings.BackendNftables, DescribeBPFError(err)
	}
	l.Detailf("backend", "auto takes %s for share %d: %s", backend, s.ID, why)
}
