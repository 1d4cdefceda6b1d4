// Package writertest has a model of the IPVS table, for tests on kernels without IPVS.
// The tests of package writer run on both the model and the real one.
package writertest

import (
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"saru/internal/checkd/settings"
	"saru/ipvs"
)

// A Kernel is a table in memory. The zero value is empty, and safe for concurrent use.
type Kernel struct {
	mu       sync.Mutex
	services map[ipvs.Service]*service // by key
}

type service struct {
	ipvs.Service
	dests []ipvs.Dest // As in the kernel, the one that was added last comes first.
}

func key(s ipvs.Service) ipvs.Service {
	return ipvs.Service{Family: s.Family, Protocol: s.Protocol, Addr: s.Addr, FWMark: s.FWMark}
}

// Services lists the virtual services.
func (k *Kernel) Services() (all []ipvs.Service, _ error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, s := range k.services {
		all = append(all, s.Service)
	}
	return all, nil
}

// Dests lists the real servers of a service.
func (k *Kernel) Dests(of ipvs.Service) ([]ipvs.Dest, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if s := k.services[key(of)]; s != nil {
		return slices.Clone(s.dests), nil
	}
	return nil, nil
}

// Apply makes the changes that IPVS would make.
func (k *Kernel) Apply(changes []ipvs.Change) (map[int]error, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.services == nil {
		k.services = map[ipvs.Service]*service{}
	}
	refused := map[int]error{}
	for i, c := range changes {
		if err := k.apply(c); err != nil {
			refused[i] = err
		}
	}
	return refused, nil
}

func (k *Kernel) apply(c ipvs.Change) error {
	switch s := k.services[key(c.Service)]; {
	case s == nil && c.Op != ipvs.AddService:
		return unix.ESRCH
	case c.Op.OnDest():
		return s.apply(c)
	case c.Op == ipvs.DeleteService:
		delete(k.services, key(c.Service))
	case !settings.KnownScheduler(c.Service.Scheduler):
		return unix.ENOENT
	case c.Op == ipvs.SetService:
		s.Service = c.Service
	case s != nil:
		return unix.EEXIST
	default:
		k.services[key(c.Service)] = &service{Service: c.Service}
	}
	return nil
}

func (s *service) apply(c ipvs.Change) error {
	i := slices.IndexFunc(s.dests, func(d ipvs.Dest) bool { return d.Addr == c.Dest.Addr })
	switch exists := i >= 0; {
	case exists && c.Op == ipvs.AddDest:
		return unix.EEXIST
	case !exists && c.Op != ipvs.AddDest:
		return unix.ENOENT
	case c.Op == ipvs.DeleteDest:
		s.dests = slices.Delete(s.dests, i, i+1)
	case c.Dest.Lower > c.Dest.Upper:
		return unix.ERANGE
	case exists:
		s.dests[i] = c.Dest
	default:
		s.dests = slices.Insert(s.dests, 0, c.Dest)
	}
	return nil
}
