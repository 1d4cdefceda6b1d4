package lab

import (
	"cmp"
	"fmt"
	"os"
)

// A Backend is a value of saru's share.backend, or "xdp" for bpf with share.xdp.
type Backend string

// TestedBackend returns the backend for tests that work with any backend. The make variable
// BACKEND selects it.
func TestedBackend() Backend { return Backend(cmp.Or(os.Getenv("SARU_TEST_BACKEND"), "nftables")) }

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
func (b Backend) CheckInUse(name string, xdp bool) error {
	if Backend(name) != b.WithoutXDP() || xdp != (b == "xdp") {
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
