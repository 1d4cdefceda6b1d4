package datapath

import (
	"strings"
	"testing"

	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// Under direct routing each director reaches the virtual service, whether it has clients or not.
func TestDirectorsCallVirtualService(t *testing.T) {
	need.IPVS(t, need.CountedClock)
	const single = "mode = 'single'\nprefer = ['d1']\n"
	for name, options := range map[string]sarulab.ProbedOptions{
		"flood IPv6": {IPv6: true},
		"forward":    {ShareKeys: "mode = 'forward'"},
		"single":     {ShareKeys: single},
		"owner":      {ShareKeys: single + "local = 'owner'"},
		"owner IPv6": {ShareKeys: single + "local = 'owner'", IPv6: true},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "forward" {
				need.LongCase(t)
			}
			options.Method = "-g"
			s := sarulab.NewProbedCluster(t, options)
			for _, n := range s.Nodes {
				s.RunIn(n.NS, "sysctl -qw net.ipv4.conf.all.rp_filter=1")
			}
			callFromAll := func() {
				s.AwaitAllClientsServed()
				for _, n := range s.Nodes {
					// A new owner gets the route a moment after the address.
					s.Eventually(n.Name+" calls from its own address", func() string {
						if route := s.RunIn(n.NS, "ip route get "+s.Addrs.VIP); strings.Contains(route, "src "+s.Addrs.VIP) {
							return route
						}
						return ""
					})
					s.CountAnswers(n.NS, "tcp", "", s.Addrs.HostPort(s.Addrs.VIP, 80), 0, 0)
				}
			}
			s.StartEach()
			s.Nodes[0].Await(sarulab.AnswersClients)
			callFromAll()
			s.Drain(s.Nodes[0])
			callFromAll()
			for _, n := range s.Nodes {
				s.StopCleanly(n)
				left := s.RunIn(n.NS, "ip route show table all") + s.RunIn(n.NS, "sysctl net.ipv4.conf.eth0.accept_local")
				if strings.Contains(left, s.Addrs.VIP) || strings.Contains(left, "accept_local = 1") {
					t.Errorf("%s has left:\n%s", n.Name, left)
				}
			}
		})
	}
}
