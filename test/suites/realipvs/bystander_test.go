package realipvs

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"saru/internal/saru/api"
	"saru/test/lib/lab"
	"saru/test/lib/need"
)

// A bystander is an unrelated host on the LAN. It counts the packets for a service that reach its card.
type bystander struct {
	*ipvsCluster
	node *lab.Node
}

// newBystander counts the packets to these ports, and those in tunnels.
func (s *ipvsCluster) newBystander(n *lab.Node, ports ...uint16) bystander {
	s.t.Helper()
	rules := "meta l4proto { 4, 41 } counter name seen"
	for _, port := range ports {
		rules += fmt.Sprintf("; tcp dport %d counter name seen", port)
	}
	s.runOn(n, "nft", fmt.Sprintf("table netdev bystander { counter seen {}; chain card { type filter hook ingress device %s priority 0; %s; }; }", n.LANInterface(), rules))
	return bystander{s, n}
}

var packetCount = regexp.MustCompile(`packets (\d+)`)

// forgetPackets returns the count of packets, and begins again at 0.
func (b bystander) forgetPackets() int {
	b.t.Helper()
	count, err := strconv.Atoi(packetCount.FindStringSubmatch(b.runOn(b.node, "nft", "reset counter netdev bystander seen"))[1])
	b.must(err)
	return count
}

func (b bystander) assertNoPacket(when string) {
	b.t.Helper()
	if count := b.forgetPackets(); count > 0 {
		b.t.Errorf("%s, an unrelated host has received %d packets of clients", when, count)
	}
}

const bystandersKeepalivedConf = `
vrrp_instance web {
	interface eth0
	virtual_router_id 51
	virtual_ipaddress {
		10.9.0.100
	}
}
virtual_server 10.9.0.100 %[1]d {
	lb_algo rr
	lb_kind DR
	protocol TCP
	real_server 10.9.0.21 %[1]d {
		TCP_CHECK {
		}
	}
}
`

// The switch floods unknown unicast, as a plain one does. Mode flood shows that the bystander can see.
func TestOnlyModeFloodShowsClientsPacketsToOtherHosts(t *testing.T) {
	const servers = "--servers 10.9.0.21,10.9.0.22"
	for _, c := range []struct {
		name, flags string
		// edit changes the file that 'saru init' has written.
		edit string
		// onServers undoes what the lab has set up for direct routing.
		onServers       string
		mode            string
		isLocal, isLong bool
	}{
		{name: "direct routing", flags: servers, mode: "forward"},
		{name: "flood", flags: servers + " --mode flood", mode: "flood"},
		{name: "stored auto", flags: servers, edit: "share.mode = 'auto'", mode: "forward", isLong: true},
		{name: "no mode", flags: servers, edit: "share.mode =", mode: "forward", isLong: true},
		{name: "NAT", flags: "--servers 192.168.6.21,192.168.6.22 --gateway 192.168.6.1", onServers: "ip address flush dev eth0; ip route replace default via 192.168.6.1", mode: "single", isLong: true},
		{name: "full NAT", flags: servers + " --full_nat", onServers: "ip address del 10.9.0.100/32 dev lo", mode: "single", isLong: true},
		{name: "conversion", flags: "--from CONF", mode: "single", isLong: true},
		{name: "proxy", mode: "single", isLocal: true, isLong: true},
		{name: "sticky proxy", flags: "--sticky", mode: "forward", isLocal: true, isLong: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.isLong {
				need.VariationCase(t)
			}
			inside := lab.Network{Interface: "eth1", Subnet: netip.MustParsePrefix("192.168.6.0/24"), HasRealServers: true}
			s := newIPVSCluster(t, lab.Topology{Name: "bystander", Directors: 2, RealServers: 2, Clients: 2, Networks: []lab.Network{inside}},
				clusterOptions{manualStart: true, modules: []string{"ip_vs_wlc", "ip_vs_rr", "nf_conntrack_netlink", "nft_chain_nat", "nft_nat", "nft_masq", "nft_ct"}})
			b := s.newBystander(s.lab.Clients[1], echoPort)
			daemons := []string{"checkd", "syncd", "saru"}
			if c.isLocal {
				daemons = daemons[2:]
				for _, d := range s.lab.Directors {
					s.serveEchoOn(d.Node, echoPort)
				}
			} else {
				s.serveEcho(echoPort)
			}
			for _, r := range s.lab.RealServers {
				s.runOn(r, "sh", "-ec", c.onServers)
			}
			conf := filepath.Join(s.dir, "keepalived.conf")
			s.must(os.WriteFile(conf, fmt.Appendf(nil, bystandersKeepalivedConf, echoPort), 0o600))
			flags := strings.Fields(strings.Replace(c.flags, "CONF", conf, 1))
			if c.name != "conversion" {
				flags = append(flags, "--address", fmt.Sprint(s.lab.Topology.VIP, ":", echoPort))
			}
			s.must(s.cluster.SetUp(t.Context(), flags...))
			for _, d := range s.cluster {
				s.must(d.Set("saru", c.edit))
				s.must(d.StartAndAwait(t.Context(), daemons...))
			}
			s.eventually("the pair is healthy", func() error {
				var st api.Status
				if err := s.cluster[0].Ask(t.Context(), "saru", "/status", &st); err != nil {
					return err
				}
				if st.Share.Mode != c.mode {
					t.Fatalf("the mode is %s, want %s", st.Share.Mode, c.mode)
				}
				_, err := s.cluster[0].RunSaru(t.Context(), "health")
				return err
			})
			flows := s.newEchoFlows()
			flows.openFlows(s.lab.Clients[0], 20)
			flows.awaitAllAnswered("with both directors")
			if c.mode == "flood" {
				if count := b.forgetPackets(); count < 20 {
					t.Errorf("the bystander has counted only %d packets", count)
				}
				return
			}
			b.assertNoPacket("with both directors")
			if c.isLocal {
				return
			}
			for _, d := range s.cluster {
				for _, command := range []string{"drain", "undrain"} {
					_, err := d.RunSaru(t.Context(), command)
					s.must(err)
					flows.awaitAllAnswered("after the " + command + " of " + d.Name)
				}
			}
			b.assertNoPacket("after drains")
		})
	}
}
