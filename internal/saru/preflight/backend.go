package preflight

import (
	"errors"
	"fmt"
	"io"
	"strings"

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

// printBackendChoice prints what backend auto would take for the share s, and why. Like the
// daemon, it loads the program without CAP_PERFMON.
func printBackendChoice(w io.Writer, s *settings.Share) {
	if s.Backend != settings.BackendAuto || !s.HasAddresses() || s.Mode.IsRouted() {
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
	fmt.Fprintf(w, "backend        auto takes %s for share %d: %s\n", backend, s.ID, why)
}
