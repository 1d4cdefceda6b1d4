// Package capability reads the capabilities that BPF programs need, and gives some up for a while.
package capability

import (
	"fmt"
	"runtime"

	"golang.org/x/sys/unix"
)

// threadCapabilities holds the capabilities of one thread, as capget(2) returns them.
type threadCapabilities [2]unix.CapUserData

func readCapabilities() (c threadCapabilities, err error) {
	if err := unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &c[0]); err != nil {
		return c, fmt.Errorf("read the capabilities: %w", err)
	}
	return c, nil
}

func (c threadCapabilities) has(capability int) bool {
	return c[capability/32].Effective&(1<<(capability%32)) != 0
}

func (c threadCapabilities) without(capability int) threadCapabilities {
	c[capability/32].Effective &^= 1 << (capability % 32)
	return c
}

func (c threadCapabilities) apply() error {
	if err := unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &c[0]); err != nil {
		return fmt.Errorf("set the capabilities: %w", err)
	}
	return nil
}

// ErrNoBPF wraps unix.EPERM.
var ErrNoBPF = fmt.Errorf("%w without CAP_BPF", unix.EPERM)

// RequireBPF returns ErrNoBPF if this thread may not load BPF programs.
func RequireBPF() error {
	c, err := readCapabilities()
	if err != nil {
		return err
	}
	if !c.has(unix.CAP_BPF) && !c.has(unix.CAP_SYS_ADMIN) {
		return ErrNoBPF
	}
	return nil
}

// HasPerfmon reports whether the verifier applies its milder rules to this thread.
func HasPerfmon() bool {
	c, err := readCapabilities()
	return err == nil && (c.has(unix.CAP_PERFMON) || c.has(unix.CAP_SYS_ADMIN))
}

// RunWithoutPerfmon calls f while this thread uses neither CAP_PERFMON nor CAP_SYS_ADMIN, which
// implies it. A thread that lacks CAP_BPF keeps both, since it could load nothing otherwise.
func RunWithoutPerfmon(f func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	all, err := readCapabilities()
	if err != nil {
		return err
	}
	fewer := all.without(unix.CAP_PERFMON).without(unix.CAP_SYS_ADMIN)
	if fewer == all || !all.has(unix.CAP_BPF) {
		return f()
	}
	if err := fewer.apply(); err != nil {
		return err
	}
	defer func() {
		if all.apply() != nil {
			// One more lock keeps other goroutines off a thread with fewer rights.
			runtime.LockOSThread()
		}
	}()
	return f()
}

// BPFRequirements is what backend bpf needs of the kernel.
const BPFRequirements = "Linux 6.1 or later with CONFIG_DEBUG_INFO_BTF and bpf(2) allowed"
