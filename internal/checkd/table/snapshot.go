package table

import (
	"net/netip"
	"slices"

	"saru/health"
	"saru/internal/checkd/api"
	"saru/internal/checkd/writer"
)

// A Snapshot is the Keeper's state at one moment. It is read without the keeper's
// lock.
type Snapshot struct {
	Services     []Service
	KernelErrors []string
	// TableError is the one of KernelErrors that concerns all services, or "".
	TableError string
	// SysctlProblem is the one of KernelErrors that says why the sysctls cannot be set, or "".
	SysctlProblem string
	// ForeignServiceCount counts the services of other programs.
	ForeignServiceCount int
	Counters            api.Counters
}

// A Service is one virtual service as it is configured, as it is wanted, and as the
// kernel has it.
type Service struct {
	*health.Service
	Wanted      health.Entry
	InKernel    writer.Service
	KernelError string
}

// Snapshot copies the state.
func (k *Keeper) Snapshot() Snapshot {
	k.mu.Lock()
	defer k.mu.Unlock()
	snap := Snapshot{Services: make([]Service, len(k.table)), ForeignServiceCount: k.writer.ServiceCount(), Counters: k.counters}
	for i, want := range k.table {
		have, exists := k.writer.Service(want.ID)
		if exists {
			snap.ForeignServiceCount--
		}
		snap.Services[i] = Service{&k.config.Services[i], want, have, k.kernelErrorByService[want.ID]}
	}
	for id, text := range k.kernelErrorByService {
		snap.KernelErrors = append(snap.KernelErrors, FormatKernelError(id, text))
	}
	if k.sysctlProblem != "" {
		snap.KernelErrors = append(snap.KernelErrors, k.sysctlProblem)
	}
	slices.Sort(snap.KernelErrors)
	snap.SysctlProblem = k.sysctlProblem
	snap.TableError = k.kernelErrorByService[allServices]
	return snap
}

// FormatKernelError names the service in front of the kernel's error on it.
func FormatKernelError(id health.ServiceID, text string) string {
	if id == allServices {
		return text
	}
	return id.Label() + ": " + text
}

// FindServer returns the configured server at addr. The fallback is none, and has no checks.
func (s *Service) FindServer(addr netip.AddrPort) (_ health.Server, isConfigured bool) {
	if i, ok := slices.BinarySearchFunc(s.Servers, addr, func(r health.Server, a netip.AddrPort) int { return r.Addr.Compare(a) }); ok {
		return s.Servers[i], true
	}
	return health.Server{}, false
}
