package engine

import (
	"net/netip"

	"saru/conntable"
	"saru/internal/syncd/source"
)

// A targetIndex finds the real server of a connection. A lookup takes constant time,
// however many services share a server.
type targetIndex struct {
	targets map[source.Target]struct{}
	// services is the set of virtual services, each as a Target whose Dest is zero.
	services map[source.Target]struct{}
	// targetsByServerAddr finds a target by its service and its real server's address alone:
	// the keys have 0 as the server's port.
	targetsByServerAddr map[source.Target]source.Target
}

func newTargetIndex(targets map[source.Target]struct{}) targetIndex {
	x := targetIndex{targets, map[source.Target]struct{}{}, map[source.Target]source.Target{}}
	for t := range targets {
		x.services[withDest(t, netip.AddrPort{})] = struct{}{}
		x.targetsByServerAddr[withDest(t, withPort(t.Dest, 0))] = t
	}
	return x
}

func withDest(t source.Target, dest netip.AddrPort) source.Target { t.Dest = dest; return t }

func withPort(a netip.AddrPort, port uint16) netip.AddrPort {
	return netip.AddrPortFrom(a.Addr(), port)
}

// serviceOf returns r's service: that of its mark, of its port, of FTP, or of all ports
// (net/netfilter/ipvs/ip_vs_ctl.c, ip_vs_service_find).
func (i *targetIndex) serviceOf(r *conntable.Record) (source.Target, bool) {
	on := func(port uint16) source.Target {
		return source.Target{Virtual: withPort(r.Virtual, port), Protocol: r.Protocol}
	}
	candidates := [...]source.Target{{FWMark: r.FWMark}, on(r.Virtual.Port()), on(0), on(0)}
	if source.MayBelongToFTP(&r.Connection) {
		candidates[2] = on(source.PortFTP)
	}
	for _, service := range candidates {
		if _, ok := i.services[service]; ok {
			return service, true
		}
	}
	return source.Target{}, false
}

// findInService returns r's real server in a service, and whether it has r's real port or port 0
// (ip_vs_ctl.c, ip_vs_find_dest). The entries of a persistent service on many ports have the
// client's port instead of the server's, so for those the address is enough.
func (i *targetIndex) findInService(service source.Target, r *conntable.Record) (t source.Target, exact, ok bool) {
	anyPort := withDest(service, withPort(r.Dest, 0))
	for _, t := range [...]source.Target{withDest(service, r.Dest), anyPort} {
		if _, ok := i.targets[t]; ok {
			return t, true, true
		}
	}
	onOwnPort := service.Virtual == r.Virtual && r.Virtual.Port() != 0
	if onOwnPort || r.Dest.Port() != r.Virtual.Port() && service.Virtual.Port() != source.PortFTP {
		return source.Target{}, false, false
	}
	t, ok = i.targetsByServerAddr[anyPort]
	return t, false, ok
}

// targetOf returns r's real server.
func (i *targetIndex) targetOf(r *conntable.Record) (t source.Target, exact, ok bool) {
	if service, ok := i.serviceOf(r); ok {
		return i.findInService(service, r)
	}
	return source.Target{}, false, false
}

// A serverAddr pairs a real server's address with a virtual address or a firewall mark.
type serverAddr struct {
	realServer, virtual netip.Addr
	protocol            uint8
	fwmark              uint32
}

// A serverAddrSet is a set of real servers that ignores all ports.
type serverAddrSet map[serverAddr]struct{}

func newServerAddrSet(targets map[source.Target]struct{}) serverAddrSet {
	s := serverAddrSet{}
	for t := range targets {
		s[serverAddr{t.Dest.Addr(), t.Virtual.Addr(), t.Protocol, t.FWMark}] = struct{}{}
	}
	return s
}

// has reports whether r's real server belongs to r's mark or virtual address.
func (s serverAddrSet) has(r *conntable.Record) bool {
	_, has := s[serverAddr{realServer: r.Dest.Addr(), virtual: r.Virtual.Addr(), protocol: r.Protocol}]
	if !has && r.FWMark != 0 {
		_, has = s[serverAddr{realServer: r.Dest.Addr(), fwmark: r.FWMark}]
	}
	return has
}

// realServers holds the real servers that the kernel has, and those that it had earlier in
// this run. It does not change once the engine has published it.
type realServers struct {
	present, deleted targetIndex
	presentAddrs     serverAddrSet
}

// maxDeletedServers bounds the deleted real servers that are remembered.
const maxDeletedServers = 1 << 16

func newRealServers(targets map[source.Target]struct{}) *realServers {
	return &realServers{present: newTargetIndex(targets), presentAddrs: newServerAddrSet(targets)}
}

// noteDeletions fills s.deleted with the real servers that s lacks, but that the previous
// reading, earlier, had or remembered as deleted.
func (s *realServers) noteDeletions(earlier *realServers) {
	deleted := map[source.Target]struct{}{}
	for _, x := range []*targetIndex{&earlier.present, &earlier.deleted} {
		for t := range x.targets {
			if _, there := s.present.targets[t]; !there && len(deleted) < maxDeletedServers {
				deleted[t] = struct{}{}
			}
		}
	}
	s.deleted = newTargetIndex(deleted)
}

// has reports whether the kernel has r's real server.
func (s *realServers) has(r *conntable.Record) bool { return s.hasExactly(r) || s.hasByAnyRule(r) }

// hasExactly answers the usual case with one lookup: r has no mark, and a service with r's
// address and port has r's real server.
func (s *realServers) hasExactly(r *conntable.Record) bool {
	if r.FWMark != 0 {
		return false
	}
	_, ok := s.present.targets[source.Target{Virtual: r.Virtual, Protocol: r.Protocol, Dest: r.Dest}]
	return ok
}

// A serverFinder is realServers.has for a batch of records. It remembers its last answer,
// because peers sort their records by real server.
type serverFinder struct {
	// servers is nil while the services are unknown.
	servers   *realServers
	last      *conntable.Record
	lacksLast bool
}

// lacks is Engine.kernelLacksServer. r must not change while f is used.
func (f *serverFinder) lacks(r *conntable.Record) bool {
	if f.servers == nil {
		return false
	}
	if f.last == nil || !haveSameTarget(r, f.last) {
		f.last = r
		f.lacksLast = !f.servers.has(r)
	}
	return f.lacksLast
}

// haveSameTarget compares all that realServers.has depends on.
func haveSameTarget(a, b *conntable.Record) bool {
	return a.Dest == b.Dest && a.Virtual == b.Virtual && a.Protocol == b.Protocol && a.FWMark == b.FWMark
}

func (s *realServers) hasByAnyRule(r *conntable.Record) bool {
	if service, ok := s.present.serviceOf(r); ok {
		_, exact, ok := s.present.findInService(service, r)
		switch {
		case exact:
			return true
		// A deleted server with r's exact port is a better match than a present one with only
		// its address.
		case ok:
			_, wasExact, _ := s.deleted.targetOf(r)
			return !wasExact
		case service.FWMark == 0:
			return false
		}
	}
	// ip_vs_ftp can serve other ports than 21, and then no service names its data connections.
	// A marked connection may come from a director that has no service for the mark.
	_, _, wasDeleted := s.deleted.targetOf(r)
	return !wasDeleted && s.presentAddrs.has(r)
}

// deletedTargetOf returns r's real server if the kernel had it and lacks it now.
func (s *realServers) deletedTargetOf(r *conntable.Record) (source.Target, bool) {
	t, exact, ok := s.deleted.targetOf(r)
	if service, there := s.present.serviceOf(r); there && !exact && service != withDest(t, netip.AddrPort{}) {
		return t, false
	}
	return t, ok && !s.has(r)
}
