package observer

import (
	"errors"
	"math"
	"os"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/btf"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/sysctl"
)

// checkKernel returns the kernel's types, or names what the programs of spec lack here.
func checkKernel(cache *btf.Cache, spec *ebpf.CollectionSpec) (types kernelTypes, err error) {
	if _, err := os.Stat("/proc/net/ip_vs"); err != nil {
		return types, unavailableErrorf("ip_vs is not loaded; \"modprobe ip_vs\" loads it")
	}
	if !canOpenBTF() {
		return types, unavailableErrorf("loading the programs needs CAP_SYS_ADMIN and the system call bpf: %w; grant both", unix.EPERM)
	}
	if types.vmlinux, err = cache.Kernel(); err != nil {
		return types, errNoBTF
	}
	// This comes first, because no configuration can help a kernel that is too old.
	if err := types.checkHelpers(spec); err != nil {
		return types, err
	}
	if types.ipvs, err = cache.Module("ip_vs"); err != nil {
		types.ipvs = types.vmlinux // IPVS may be built in
	}
	if err := types.checkFunctions(spec); err != nil {
		return types, err
	}
	return types, types.checkFields(spec.Types)
}

// canReadKernelMemory reports false if the verifier refuses a program that only reads kernel
// memory. Package features of cilium/ebpf cannot detect that: under a lockdown its loader
// substitutes another helper.
func canReadKernelMemory() bool {
	p, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.RawTracepoint, License: "GPL", Instructions: asm.Instructions{
		asm.Mov.Reg(asm.R1, asm.RFP),
		asm.Add.Imm(asm.R1, -8),
		asm.Mov.Imm(asm.R2, 8),
		asm.Mov.Imm(asm.R3, 0),
		asm.FnProbeReadKernel.Call(),
		asm.Return(),
	}})
	p.Close()
	return !errors.Is(err, unix.EINVAL)
}

// canOpenBTF reports whether this thread may open a kernel module's BTF, which is needed to
// attach a program to one of the module's functions.
func canOpenBTF() bool {
	var all btf.HandleIterator
	all.Next()
	all.Handle.Close()
	return !errors.Is(all.Err(), unix.EPERM)
}

// CheckFtrace returns ErrStopped while ftrace is switched off. Attached programs are silent
// for that time.
func CheckFtrace() error {
	if sysctl.IsOff("kernel/ftrace_enabled") {
		return ErrStopped
	}
	return nil
}

// kernelHZ returns CONFIG_HZ. The coarse clock's resolution is one jiffy.
func kernelHZ() (uint64, error) {
	var tick unix.Timespec
	if err := unix.ClockGetres(unix.CLOCK_MONOTONIC_COARSE, &tick); err != nil {
		return 0, err
	}
	return uint64(math.Round(1e9 / float64(tick.Nano()))), nil
}
