package source

import (
	"fmt"
	"os"
	"strings"

	"saru/ipvs"
)

// The backup thread cannot bind the template of a persistent FTP service. The template
// has the virtual port 0, under which the thread finds no service on port 21
// (net/netfilter/ipvs/ip_vs_ctl.c, ip_vs_service_find). No field of a sync message
// changes that, so syncd can only name the services that are affected.

// schedulerHashesPort is IP_VS_SVC_F_SCHED2: sh-port for sh, and mh-port for mh.
const schedulerHashesPort = 0x10

// hashesClientAddress reports whether every director gives a client the same real
// server, even without a template.
func hashesClientAddress(s *ipvs.Service) bool {
	return (s.Scheduler == "sh" || s.Scheduler == "mh") && s.Flags&schedulerHashesPort == 0
}

// unboundFTPServices returns the addresses of the FTP services that depend on their
// templates, and whose real servers are not all in a service on port 0 beside them.
func (x *portIndex) unboundFTPServices() (addresses []string) {
	for _, id := range x.ftp {
		beside := x.services[id.withPort(0)]
		for server := range x.services[id] {
			if _, ok := beside[server]; !ok {
				addresses = append(addresses, id.virtual.String())
				break
			}
		}
	}
	return addresses
}

// ftpWarnings returns the operator's warning about those services, if there are any.
func (x *portIndex) ftpWarnings() []string {
	addresses := x.unboundFTPServices()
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
func noPortIsPrivileged() bool {
	text, err := os.ReadFile("/proc/sys/net/ipv4/ip_unprivileged_port_start")
	return err == nil && strings.TrimSpace(string(text)) == "0"
}
