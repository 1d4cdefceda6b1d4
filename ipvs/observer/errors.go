package observer

import (
	"errors"
	"fmt"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/rawsys"
)

// ErrUnavailable means that this kernel or process cannot run the programs. The error that
// wraps it names the kernel, the cause and the remedy, in one line.
var ErrUnavailable = errors.New("BPF cannot observe IPVS")

// ErrStopped is returned while ftrace is switched off, which silences the BPF programs. It
// wraps ErrUnavailable, and is the only such error that an open Observer recovers from.
var ErrStopped = unavailableErrorf("the sysctl kernel.ftrace_enabled is 0; set it to 1")

var errNoBTF = unavailableErrorf("/sys/kernel/btf does not describe ip_vs; use a kernel built with CONFIG_DEBUG_INFO_BTF_MODULES")

// upgradeRemedy is the remedy for a kernel that the programs were not written for.
const upgradeRemedy = "use a release of syncd that supports this kernel"

func unavailableErrorf(format string, args ...any) error {
	return fmt.Errorf("%w on Linux %s: %w", ErrUnavailable, rawsys.KernelRelease(), fmt.Errorf(format, args...))
}

// A loadError shows only its explanation. The loader's error, which can quote the verifier,
// remains available to errors.As.
type loadError struct{ explanation, cause error }

func (e loadError) Error() string   { return e.explanation.Error() }
func (e loadError) Unwrap() []error { return []error{e.explanation, e.cause} }

// explainLoadError describes why the kernel did not load the programs.
func explainLoadError(err error) error {
	var why string
	switch {
	case !canReadKernelMemory():
		why = "programs may not read kernel memory, as under lockdown=confidentiality; lockdown=integrity allows it"
	case errors.Is(err, unix.ENOMEM):
		why = "there is not enough memory for the programs; free some, or raise the memory limit"
	case errors.Is(err, unix.EPERM):
		why = "loading the programs is not permitted; grant CAP_SYS_ADMIN, and allow bpf in SELinux or AppArmor"
	default:
		why = "the kernel does not accept the programs; " + upgradeRemedy
	}
	return loadError{unavailableErrorf("%s", why), err}
}

// explainAttachError describes why the kernel did not attach a loaded program.
func explainAttachError(program string, err error) error {
	if errors.Is(err, ebpf.ErrNotSupported) {
		return loadError{unavailableErrorf("the kernel cannot attach programs to its functions; " +
			"use one built with CONFIG_DYNAMIC_FTRACE_WITH_DIRECT_CALLS, which arm64 has from Linux 6.4 on"), err}
	}
	return unavailableErrorf("cannot attach program %s: %w; stop other programs that trace or patch ip_vs", program, err)
}
