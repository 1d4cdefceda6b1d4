package source

import (
	"fmt"
	"net/netip"
	"strings"

	"golang.org/x/sys/unix"

	"saru/conntable"
	"saru/internal/kernel/sysctl"
	"saru/ipvs"
)

// Three kinds of persistent service take connections to many ports: a firewall mark,
// port 0, and FTP. Their templates have port 0 as the real server's port, and their
// connections have the port that the client chose (net/netfilter/ipvs/ip_vs_core.c,
// ip_vs_sched_persist). The backup thread looks for a real server with that port or
// with port 0 (ip_vs_ctl.c, ip_vs_find_dest), so it leaves the entry unbound if the
// server is configured with another one. The kernel discards an unbound template at
// its first use (ip_vs_conn.c, ip_vs_check_template), and drops the packets of an
// unbound tunnelled connection (ip_vs_xmit.c, __ip_vs_get_out_rt).
//
// Neither kind of entry uses the real server's port for anything else. So syncd gives
// the backup thread the configured port, and restores the kernel's own form in what it
// reads back. The mirror and the peers see only that form. The module needs none of
// this, because it finds the real server by its address.

// These are FTPPORT and FTPDATA of include/net/ip_vs.h.
const (
	PortFTP     = 21
	portFTPData = 20
)

// firstUnprivilegedPort is the default of net.ipv4.ip_unprivileged_port_start. From
// there on, a port without a service belongs to FTP (ip_vs_ctl.c, ip_vs_service_find).
const firstUnprivilegedPort = 1024

// MayBelongToFTP reports whether c has the port of an FTP template or data connection.
func MayBelongToFTP(c *conntable.Connection) bool {
	port := c.Virtual.Port()
	return c.Protocol == TCP && (port == 0 || port == portFTPData || port >= firstUnprivilegedPort)
}

// A serviceID identifies a virtual service, by its address or by its mark.
type serviceID struct {
	virtual  netip.AddrPort
	protocol uint8
	fwmark   uint32
	ipv6     bool
}

func serviceIDOf(s *ipvs.Service) serviceID {
	if s.FWMark != 0 {
		return serviceID{fwmark: s.FWMark, ipv6: s.Family == unix.AF_INET6}
	}
	return serviceID{virtual: s.Addr, protocol: s.Protocol}
}

// withPort returns the ID of the service on another port of the same address.
func (id serviceID) withPort(port uint16) serviceID {
	id.virtual = netip.AddrPortFrom(id.virtual.Addr(), port)
	return id
}

// A multiportServer is a real server of a persistent service on many ports.
type multiportServer struct {
	port          uint16
	forwardMethod uint32
}

// A portIndex finds the real servers of persistent services on many ports.
type portIndex struct {
	// serversByService has every service. Its map of real servers is nil unless the service is
	// persistent and on many ports.
	serversByService map[serviceID]map[netip.Addr]multiportServer
	// hasMultiport is true if at least one service is persistent and takes connections to many
	// ports.
	hasMultiport bool
	// ftpServices lists the persistent FTP services whose clients could get another real
	// server if their template were lost.
	ftpServices []serviceID
}

// addService records a service. Of several real servers with one address only the first counts,
// because the entries do not distinguish them.
func (i *portIndex) addService(s *ipvs.Service, dests []ipvs.Dest) {
	if i.serversByService == nil {
		i.serversByService = map[serviceID]map[netip.Addr]multiportServer{}
	}
	id := serviceIDOf(s)
	ftp := s.FWMark == 0 && s.Protocol == TCP && s.Addr.Port() == PortFTP
	if s.Flags&ipvs.ServicePersistent == 0 || s.FWMark == 0 && s.Addr.Port() != 0 && !ftp {
		i.serversByService[id] = nil
		return
	}
	servers := make(map[netip.Addr]multiportServer, len(dests))
	for _, d := range dests {
		if _, has := servers[d.Addr.Addr()]; !has {
			servers[d.Addr.Addr()] = multiportServer{d.Addr.Port(), d.Forward}
		}
	}
	i.serversByService[id], i.hasMultiport = servers, true
	if ftp && len(servers) > 1 && !hashesClientAddress(s) {
		i.ftpServices = append(i.ftpServices, id)
	}
}

// findMultiportServer returns c's real server, if c belongs to a persistent service on many
// ports. It tries the services in the order of ip_vs_service_find.
func (i *portIndex) findMultiportServer(c *conntable.Connection) (server multiportServer, ok bool) {
	var (
		servers map[netip.Addr]multiportServer
		found   bool
	)
	id, port := serviceID{virtual: c.Virtual, protocol: c.Protocol}, c.Virtual.Port()
	if c.FWMark != 0 {
		servers, found = i.serversByService[serviceID{fwmark: c.FWMark, ipv6: c.Client.Addr().Is6()}]
	}
	if !found {
		servers, found = i.serversByService[id]
		if found && port != 0 {
			return server, false // A connection to its service's port has the server's port.
		}
	}
	// The kernel takes this step for port 0 only if no port is privileged.
	if !found && MayBelongToFTP(c) {
		servers, found = i.serversByService[id.withPort(PortFTP)]
	}
	if !found {
		servers = i.serversByService[id.withPort(0)]
	}
	server, ok = servers[c.Dest.Addr()]
	return server, ok
}

func isTunnelled(c *conntable.Connection) bool {
	return !c.Template && c.Flags&conntable.FlagFwdMask == conntable.FlagFwdTunnel
}

// bindingPort returns the real server's configured port, which an injected record needs so
// that the kernel's backup sync thread links the entry c to that server. needed is false if
// c's own port will do.
func (i *portIndex) bindingPort(c *conntable.Connection) (port uint16, needed bool) {
	isPortlessTemplate := c.Template && c.Virtual.Port() == 0
	mayNeedPort := i.hasMultiport && (isTunnelled(c) || isPortlessTemplate)
	if !mayNeedPort {
		return 0, false
	}
	server, ok := i.findMultiportServer(c)
	return server.port, ok && server.port != 0 && server.port != c.Dest.Port()
}

// appendForBackupThread appends the one or two records that inject c.
//
// This director may have made the entry itself, with the client's port. The kernel
// replaces that entry for an active record, but ignores an inactive one whose port
// differs (ip_vs_sync.c, ip_vs_proc_conn). So an inactive connection is sent in both
// forms, and the kernel ignores one of them.
func (i *portIndex) appendForBackupThread(out []conntable.Connection, c *conntable.Connection) []conntable.Connection {
	out = append(out, *c)
	port, needed := i.bindingPort(c)
	if !needed {
		return out
	}
	out[len(out)-1].Dest = netip.AddrPortFrom(c.Dest.Addr(), port)
	if !c.Template && c.Flags&conntable.FlagInactive != 0 {
		out = append(out, *c)
	}
	return out
}

// restorePort gives a tunnelled connection that was read from the kernel the port that the
// client chose, where appendForBackupThread had put the real server's configured port.
// ToMirrorForm does the same for templates.
func (i *portIndex) restorePort(c *conntable.Connection) {
	if !i.hasMultiport || !isTunnelled(c) || c.Dest.Port() == c.Virtual.Port() {
		return
	}
	if _, ok := i.findMultiportServer(c); ok {
		c.Dest = netip.AddrPortFrom(c.Dest.Addr(), c.Virtual.Port())
	}
}

// The backup thread cannot bind the template of a persistent FTP service. The template
// has the virtual port 0, under which the thread finds no service on port 21
// (net/netfilter/ipvs/ip_vs_ctl.c, ip_vs_service_find). No field of a sync message
// changes that, so syncd can only name the services that are affected.

// flagSchedulerHashesPort is IP_VS_SVC_F_SCHED2: sh-port for sh, and mh-port for mh.
const flagSchedulerHashesPort = 0x10

// hashesClientAddress reports whether every director gives a client the same real
// server, even without a template.
func hashesClientAddress(s *ipvs.Service) bool {
	return (s.Scheduler == "sh" || s.Scheduler == "mh") && s.Flags&flagSchedulerHashesPort == 0
}

// unboundFTPServices returns the addresses of the FTP services whose injected templates the
// kernel cannot link to their real server. That is so unless a service on port 0 of the same
// address has the same real servers.
func (i *portIndex) unboundFTPServices() (addresses []string) {
	for _, id := range i.ftpServices {
		beside := i.serversByService[id.withPort(0)]
		for server := range i.serversByService[id] {
			if _, ok := beside[server]; !ok {
				addresses = append(addresses, id.virtual.String())
				break
			}
		}
	}
	return addresses
}

// ftpWarnings returns the operator's warning about unboundFTPServices, if there are any.
func (i *portIndex) ftpWarnings() []string {
	addresses := i.unboundFTPServices()
	if len(addresses) == 0 || noPortIsPrivileged() {
		return nil
	}
	return []string{fmt.Sprintf("FTP clients of %s can meet another real server after a failover, and then cannot open data connections: "+
		"the kernel's sync thread cannot bind the persistence templates of port 21; "+
		"use a persistent firewall mark for port 21 and the passive ports, the scheduler mh, or the kernel module",
		strings.Join(addresses, ", "))}
}

// noPortIsPrivileged reports whether the kernel takes every port for an FTP data port,
// and so port 0 as well. Container runtimes often set it up that way.
func noPortIsPrivileged() bool { return sysctl.IsOff("net/ipv4/ip_unprivileged_port_start") }
