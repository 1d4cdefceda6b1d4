package main

import (
	"strings"
	"testing"

	"saru/test/need"
)

// Under direct routing each director reaches the virtual service, whether it has clients or not.
func TestDirectorsCallVirtualService(t *testing.T) {
	need.IPVS(t, need.Cluster)
	const single = "mode = 'single'\nprefer = ['d1']\n"
	for name, options := range map[string]graySiteOptions{
		"auto":       {shareKeys: "mode = 'auto'"},
		"flood IPv6": {ipv6: true},
		"forward":    {shareKeys: "mode = 'forward'"},
		"single":     {shareKeys: single},
		"owner":      {shareKeys: single + "local = 'owner'"},
		"owner IPv6": {shareKeys: single + "local = 'owner'", ipv6: true},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "auto" {
				need.LongCase(t)
			}
			options.method = "-g"
			s := newGraySite(t, options)
			for _, n := range s.nodes {
				s.run(n.ns, "sysctl -qw net.ipv4.conf.all.rp_filter=1")
			}
			callFromAll := func() {
				s.awaitAllClientsServed()
				for _, n := range s.nodes {
					// A new owner gets the route a moment after the address.
					s.eventually(n.name+" calls from its own address", func() string {
						if route := s.run(n.ns, "ip route get "+s.addrs.vip); strings.Contains(route, "src "+s.addrs.vip) {
							return route
						}
						return ""
					})
					s.countAnswers(n.ns, "tcp", "", s.addrs.hostPort(s.addrs.vip, 80), 0, 0)
				}
			}
			s.startEach()
			s.nodes[0].await(answersClients)
			callFromAll()
			s.drain(s.nodes[0])
			callFromAll()
			for _, n := range s.nodes {
				s.stopCleanly(n)
				left := s.run(n.ns, "ip route show table all") + s.run(n.ns, "sysctl net.ipv4.conf.eth0.accept_local")
				if strings.Contains(left, s.addrs.vip) || strings.Contains(left, "accept_local = 1") {
					t.Errorf("%s has left:\n%s", n.name, left)
				}
			}
		})
	}
}
