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

// maxServicePorts bounds the services that are remembered after their deletion.
const maxServicePorts = 1 << 16

// servers is the set of configured real servers. The lookup for each injected
// record takes constant time, however many services share a server.
type servers struct {
	count     int
	byAddress map[served]struct{}
	byPort    map[kernel.Target]struct{}
	// ports has the services on one port, also those that were deleted since the start.
	ports map[servicePort]struct{}
}

func serversOf(targets map[kernel.Target]struct{}) *servers {
	s := &servers{count: len(targets), byAddress: map[served]struct{}{}, byPort: targets, ports: map[servicePort]struct{}{}}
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

// rememberServices keeps the ports of earlier services, which may be nil. Otherwise the
// connections of a deleted service would match another service of their address.
func (s *servers) rememberServices(earlier *servers) {
	if earlier == nil {
		return
	}
	for p := range earlier.ports {
		if len(s.ports) < maxServicePorts {
			s.ports[p] = struct{}{}
		}
	}
}

// has reports whether the kernel would find r's real server, by r's mark or its
// virtual address (net/netfilter/ipvs/ip_vs_ctl.c, ip_vs_find_dest).
//
// A connection to a service's port needs its real server in that very service. For
// all others, ports are not compared: FTP's data connections and templates, and the
// connections of a service on all ports, have ports that no service names.
func (s *servers) has(r *conntable.Record) bool {
	if r.FWMark != 0 {
		if _, ok := s.byAddress[served{dest: r.Dest.Addr(), mark: r.FWMark}]; ok {
			return true
		}
	}
	t := kernel.Target{Virtual: r.Virtual, Protocol: r.Protocol, Dest: r.Dest}
	if _, ok := s.byPort[t]; ok {
		return true
	}
	if _, ok := s.ports[servicePort{r.Virtual, r.Protocol}]; ok {
		t.Dest = netip.AddrPortFrom(r.Dest.Addr(), 0) // It stands for the client's choice.
		_, ok = s.byPort[t]
		return ok
	}
	_, ok := s.byAddress[served{dest: r.Dest.Addr(), virtual: r.Virtual.Addr(), protocol: r.Protocol}]
	return ok
}
