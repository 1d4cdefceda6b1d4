package realipvs

import (
	"fmt"
	"net/netip"
	"regexp"
	"strings"
	"testing"

	"saru/internal/command/activate"
	"saru/internal/saru/settings"
	"saru/test/lib/cluster"
	"saru/test/lib/lab"
	"saru/test/lib/need"
)

// closeFirewallScripts drop all that comes, passes or leaves, and first of all what is invalid.
var closeFirewallScripts = map[string]string{
	"nft": `nft add table inet mine; for h in input forward output; do
		nft "add chain inet mine my_$h { type filter hook $h priority 0; policy drop; }; add rule inet mine my_$h ct state invalid drop"; done`,
	"iptables": `for c in INPUT FORWARD OUTPUT; do iptables -P $c DROP; iptables -A $c -m conntrack --ctstate INVALID -j DROP; done`,
}

// A new cluster is made only of what 'saru init' and 'saru check --firewall' print. init's test
// names the real server that was left out, and passes once that is set up.
func TestNewClusterServesBehindThePrintedFirewall(t *testing.T) {
	need.Long(t)
	need.Packages(t, "iptables")
	for name, c := range map[string]struct{ flags, failure string }{
		"direct": {"--servers 10.9.0.21,10.9.0.22", `FAILED: 1 of 2 real servers.* 10.9.0.22 lacks the virtual address`},
		"NAT":    {"--servers 192.168.6.21,192.168.6.22 --gateway 192.168.6.1 --mode flood", ""},
	} {
		t.Run(name, func(t *testing.T) {
			if name == "NAT" {
				// The case direct shows this with another forwarding method.
				need.VariationCase(t)
			}
			inside := lab.Network{Interface: "eth1", Subnet: netip.MustParsePrefix("192.168.6.0/24"), HasRealServers: true}
			f := newIPVSCluster(t, lab.Topology{Name: "firewall", Directors: 2, RealServers: 2, Clients: 1, Networks: []lab.Network{inside}},
				clusterOptions{manualStart: true, modules: []string{"ip_vs_wlc"}})
			f.serveEcho(echoPort)
			d1, d2, servers := f.lab.Directors[0], f.lab.Directors[1], f.lab.RealServers
			for _, d := range f.cluster {
				d.ConfigDir = f.dir
			}
			saru := strings.Join(f.cluster[0].Command("saru"), " ")
			sh := func(n *lab.Node, script string) string { return f.runOn(n, "sh", "-ec", script) }
			out := sh(d1.Node, fmt.Sprintf("%s init --address 10.9.0.100:%d --peers 10.9.0.3 %s", saru, echoPort, c.flags))
			t.Log(out)
			// The sync threads are the source that a firewall can disturb.
			f.must(f.cluster[0].Set("saru", "share.backend ="))
			f.must(f.cluster[0].Set("syncd", "kernel.source = 'daemon'"))
			serverCommands := regexp.MustCompile(`(?m)^  # on .*\n(  .*\n)+`).FindString(out)
			for _, r := range servers {
				// The lab has set them up already.
				sh(r, "ip address del 10.9.0.100/32 dev lo; sysctl -w net.ipv4.conf.all.arp_ignore=0")
			}
			sh(servers[0], serverCommands)
			if c.failure == "" {
				sh(servers[1], serverCommands)
				for _, r := range servers {
					// The servers must not know a way to the clients that passes no director.
					sh(r, "ip address flush dev eth0")
				}
			}

			start := func(d *lab.Director, format string) {
				sh(d.Node, closeFirewallScripts[format]+"; sysctl -w net.ipv4.ip_forward=1")
				sh(d.Node, saru+" check --firewall "+format+" | "+map[string]string{"nft": "nft -f -", "iptables": "sh -e"}[format])
				for _, daemon := range []string{"checkd", "syncd", "saru"} {
					f.must(f.cluster.Of(d).StartDaemon(t.Context(), daemon))
				}
			}
			awaitResult := func(d *lab.Director, pattern string) {
				cfg := &settings.Config{ControlSocket: cluster.Socket(f.process(d, "saru")), Shares: []*settings.Share{{VIPs: []netip.Prefix{netip.PrefixFrom(f.lab.Topology.VIP, 32)}}}}
				cfg.File.Control.CheckdSocket = cluster.Socket(f.process(d, "checkd"))
				var result strings.Builder
				activate.AwaitFirstRequest(t.Context(), &result, cfg, 1)
				if t.Log(result.String()); !regexp.MustCompile(pattern).MatchString(strings.Join(strings.Fields(result.String()), " ")) {
					t.Errorf("want %q", pattern)
				}
			}
			start(d1, "nft")
			if c.failure != "" {
				awaitResult(d1, c.failure)
				sh(servers[1], serverCommands)
				f.awaitWeightsOn(d1, echoPort, "[1 1]")
			}
			awaitResult(d1, "so far so good.*all real servers pass")
			start(d2, "iptables")
			awaitResult(d2, "passed: connections to the virtual IP are answered through")
			f.eventually("the cluster is healthy", func() error {
				_, err := d1.Run(t.Context(), strings.Fields(saru+" health")...)
				return err
			})
			t.Log(sh(d2.Node, saru+" check"))

			talks := f.newEchoFlows()
			talks.openFlows(f.lab.Clients[0], 10)
			talks.awaitAllAnswered("with both directors")
			// d2 meets d1's connections in their middle.
			sh(d1.Node, saru+" drain")
			talks.awaitAllAnswered("after a drain")
		})
	}
}
