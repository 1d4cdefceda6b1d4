package lab

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"os"
	"strings"

	"github.com/cilium/ebpf/features"
)

// A Backend is a value of saru's share.backend, or "xdp" for bpf with share.xdp.
type Backend string

// EnvBackend names the variable that the make variable BACKEND sets.
const EnvBackend = "SARU_TEST_BACKEND"

// TestedBackend returns the backend for a test that works with any backend. Unless EnvBackend
// selects one, it is auto, which new clusters get. A third of the tests, chosen by their names,
// get nftables, which is the default of existing files, unless EnvFastPath asks for the fast path.
func TestedBackend(testName string) Backend { return TestedBackendOfSeed(seedOfTest(testName)) }

func seedOfTest(name string) uint64 {
	topLevel, _, _ := strings.Cut(name, "/")
	return uint64(crc32.ChecksumIEEE([]byte(topLevel)))
}

// TestedBackendOfSeed is TestedBackend for a run that has a number instead of a name.
func TestedBackendOfSeed(seed uint64) Backend {
	usual := "auto"
	if cmp.Or(os.Getenv(EnvFastPath), "off") == "off" && seed%3 == 0 {
		usual = "nftables"
	}
	return Backend(cmp.Or(os.Getenv(EnvBackend), usual))
}

// InUse returns the backend that status names for b on a plain interface of this kernel.
func (b Backend) InUse() Backend {
	if b != "auto" {
		return b.WithoutXDP()
	}
	if !hasKernelForBPF() {
		return "nftables"
	}
	return "bpf"
}

func hasKernelForBPF() bool {
	version, err := features.LinuxVersionCode()
	return err != nil || version >= 6<<16|1<<8
}

// WithoutXDP returns the backend to use instead of b for a share that cannot use XDP.
func (b Backend) WithoutXDP() Backend {
	if b == "xdp" {
		return "bpf"
	}
	return b
}

// ConfigLines returns the lines of [share] that select b. The default needs none.
func (b Backend) ConfigLines() string {
	switch b {
	case "nftables":
		return ""
	case "xdp":
		return "backend = 'bpf'\nxdp = true\n"
	}
	return fmt.Sprintf("backend = '%s'\n", b)
}

// CheckInUse returns an error unless filter.backend and filter.xdp of saru's status match b.
// So a test of auto cannot pass on nftables unnoticed.
func (b Backend) CheckInUse(name string, xdp bool) error {
	if Backend(name) != b.InUse() || xdp != (b == "xdp") {
		return fmt.Errorf("status names backend %q with xdp = %t, want %s", name, xdp, b)
	}
	return nil
}

// CheckSourceInUse returns an error unless the source in syncd's status is the configured one.
func CheckSourceInUse(configured, reported string) error {
	if reported == "none" || configured != "auto" && configured != reported {
		return fmt.Errorf("status names source %q, want %s", reported, configured)
	}
	return nil
}
