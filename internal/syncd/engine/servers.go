package engine

import (
	"net/netip"

	"saru/conntable"
	"saru/internal/syncd/kernel"
)

// A served pairs a real server's address with its service: a virtual address or a
// firewall mark.
type served struct {
	dest, virtual netip.Addr
	protocol      uint8
	mark          uint32
}

// A servicePort identifies a virtual service on one port.
type servicePort struct {
	virtual  netip.AddrPort
	protocol uint8
}

// servers is the set of configured real servers. The lookup for each injected
// record takes constant time, however many services share a server. It does not
// change once the engine has published it.
type servers struct {
	targets   map[kernel.Target]struct{}
	byAddress map[served]struct{}
	ports     map[servicePort]struct{}
	// deleted has the real servers that went during this run, each with the clock of
	// the reading that first missed it.
	deleted map[kernel.Target]uint64
}

// maxDeleted bounds the deleted real servers that are remembered.
const maxDeleted = 1 << 16

func serversOf(targets map[kernel.Target]struct{}) *servers {
	s := &servers{targets: targets, byAddress: map[served]struct{}{}, ports: map[servicePort]struct{}{}}
	for t := range targets {
		if t.FWMark != 0 {
			s.byAddress[served{dest: t.Dest.Addr(), mark: t.FWMark}] = struct{}{}
			continue
		}
		s.byAddress[served{dest: t.Dest.Addr(), virtual: t.Virtual.Addr(), protocol: t.Protocol}] = struct{}{}
		if t.Virtual.Port() != 0 {
			s.ports[servicePort{t.Virtual, t.Protocol}] = struct{}{}
		}
	}
	return s
}

// noteDeletions remembers the real servers that earlier had or remembered, and s lacks.
func (s *servers) noteDeletions(earlier *servers, clock uint64) {
	s.deleted = map[kernel.Target]uint64{}
	note := func(t kernel.Target, clock uint64) {
		if _, there := s.targets[t]; !there && len(s.deleted) < maxDeleted {
			s.deleted[t] = clock
		}
	}
	for t := range earlier.targets {
		note(t, clock)
	}
	for t, at := range earlier.deleted {
		note(t, at)
	}
}

// has reports whether the kernel has a real server for r.
//
// If the kernel could not bind r, a server of that address is usually enough: FTP's data
// connections and templates, and persistent marks, have ports that no real server names.
// It is not enough if r's own service lacks the server, or has lost it since r was announced.
func (s *servers) has(r *conntable.Record) bool {
	if _, ok := findTarget(s.targets, s.ports, r); ok {
		return true
	}
	if t, ok := findTarget(s.deleted, s.ports, r); ok && r.Version.Clock <= s.deleted[t] {
		return false
	}
	if _, ok := s.byAddress[served{dest: r.Dest.Addr(), mark: r.FWMark}]; ok {
		return true
	}
	if _, ok := s.ports[servicePort{r.Virtual, r.Protocol}]; ok {
		return false
	}
	_, ok := s.byAddress[served{dest: r.Dest.Addr(), virtual: r.Virtual.Addr(), protocol: r.Protocol}]
	return ok
}

// findTarget returns the real server among targets that the kernel would bind r to. It
// looks in the service of r's mark, of r's port, or else of all ports, for a server on
// r's real port or on port 0 (net/netfilter/ipvs/ip_vs_ctl.c, ip_vs_find_dest).
func findTarget[V any](targets map[kernel.Target]V, ports map[servicePort]struct{}, r *conntable.Record) (kernel.Target, bool) {
	find := func(t kernel.Target) (kernel.Target, bool) {
		t.Dest = r.Dest
		if _, ok := targets[t]; ok {
			return t, true
		}
		t.Dest = netip.AddrPortFrom(r.Dest.Addr(), 0)
		_, ok := targets[t]
		return t, ok
	}
	if r.FWMark != 0 {
		if t, ok := find(kernel.Target{FWMark: r.FWMark}); ok {
			return t, true
		}
	}
	if t, ok := find(kernel.Target{Virtual: r.Virtual, Protocol: r.Protocol}); ok {
		return t, true
	}
	if _, ok := ports[servicePort{r.Virtual, r.Protocol}]; ok {
		return kernel.Target{}, false
	}
	return find(kernel.Target{Virtual: netip.AddrPortFrom(r.Virtual.Addr(), 0), Protocol: r.Protocol})
}
