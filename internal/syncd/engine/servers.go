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

// servers is the set of configured real servers. The lookup for each injected
// record takes constant time, however many services share a server.
type servers map[served]struct{}

func serversOf(targets map[kernel.Target]struct{}) servers {
	s := servers{}
	for t := range targets {
		if t.FWMark != 0 {
			s[served{dest: t.Dest.Addr(), mark: t.FWMark}] = struct{}{}
		} else {
			s[served{dest: t.Dest.Addr(), virtual: t.Virtual.Addr(), protocol: t.Protocol}] = struct{}{}
		}
	}
	return s
}

// has reports whether the kernel would find r's real server, by r's mark or its
// virtual address (net/netfilter/ipvs/ip_vs_ctl.c, ip_vs_find_dest). Ports are not
// compared. They need not match for templates, FTP data connections, services on
// all ports, and real servers that are not masqueraded.
func (s servers) has(r *conntable.Record) bool {
	_, has := s[served{dest: r.Dest.Addr(), virtual: r.Virtual.Addr(), protocol: r.Protocol}]
	if !has && r.FWMark != 0 {
		_, has = s[served{dest: r.Dest.Addr(), mark: r.FWMark}]
	}
	return has
}
