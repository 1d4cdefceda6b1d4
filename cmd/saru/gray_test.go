package main

import (
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"saru/internal/saru/api"
	"saru/test/need"
	"saru/test/released"
)

// A grayFault leaves a director alive, and its clients without an answer.
type grayFault struct {
	breaks, mends func(s *graySite, bad *node)
	says          string // in its status
	notMaster     bool   // else it is the master, which also answers ARP
}

var (
	firewall = grayFault{
		breaks: func(s *graySite, bad *node) {
			s.run(bad.ns, "nft add table inet operator { chain in { type filter hook input priority 0 ; policy drop ; "+
				"iif lo accept ; ct state established,related accept ; meta l4proto icmpv6 accept ; } ; }")
		},
		mends: func(_ *graySite, bad *node) { bad.allow() },
		says:  "possible cause: its firewall drops packets by default",
	}
	// It keeps gossip out, too: only frames come through.
	statelessFirewall = grayFault{
		breaks: func(s *graySite, bad *node) {
			s.run(bad.ns, "nft add table inet operator { chain in { type filter hook input priority 0 ; policy drop ; iif lo accept ; } ; }")
		},
		mends: firewall.mends, says: firewall.says,
	}
	deadServer = grayFault{
		breaks: func(s *graySite, bad *node) { s.servers.stop(slices.Index(s.nodes, bad)) },
		mends: func(s *graySite, bad *node) {
			s.servers.start(s.lab, bad, slices.Index(s.nodes, bad), s.addrs.network, ":80")
		},
		says: "are refused there",
	}
	noWayBack = grayFault{
		breaks: func(s *graySite, bad *node) { s.run(bad.ns, "ip rule add from 10.9.0.100 prohibit pref 10") },
		mends:  func(s *graySite, bad *node) { s.run(bad.ns, "ip rule del pref 10") },
		says:   "this node is degraded: clients get nothing through it",
	}
	noServerReached = grayFault{
		breaks: func(_ *graySite, bad *node) { bad.deny("tcp flags syn") },
		mends:  func(_ *graySite, bad *node) { bad.allow() },
		says:   "answered by no real server",
	}
	lostVLAN = grayFault{
		breaks: func(s *graySite, bad *node) { s.run(s.sw, "ip link set "+bad.name+" nomaster") },
		mends:  func(s *graySite, bad *node) { s.run(s.sw, "ip link set "+bad.name+" master br0") },
		says:   "are not answered there",
	}
	// The switch floods the directors' frames, and sends what it has routed to the master alone.
	routedToOne = grayFault{
		breaks: func(s *graySite, bad *node) {
			router := strings.Fields(s.run(s.near, "ip -br link show eth0"))[2]
			s.dropAt("egress", "ether saddr "+router+" ether daddr 02:00:5e:00:01:01", bad)
		},
		mends: func(s *graySite, _ *node) { s.passAll() },
		says:  "through the router), and answered through others", notMaster: true,
	}
	emptyIPVS = grayFault{
		breaks: func(s *graySite, bad *node) { s.run(bad.ns, "ipvsadm -C") },
		mends:  (*graySite).fill,
		says:   "this node is degraded: waiting for virtual services in IPVS",
	}
)

// survives checks that the others take the share of a director at fault and serve all
// clients, and that it gets its share back after the repair. It logs how long both took.
func (s *graySite) survives(f grayFault, bad *node) {
	s.Helper()
	f.breaks(s, bad)
	mark := time.Now()
	s.until("the others have its share", without(bad))
	out := time.Since(mark)
	s.servesEverybody()
	bad.shows(f.says)
	f.mends(s, bad)
	mark = time.Now()
	s.until("it has its share again", s.even)
	s.Logf("%s: no share after %.1f s, back %.1f s after the repair", s.Name(), out.Seconds(), time.Since(mark).Seconds())
	s.servesEverybody()
	for _, n := range s.nodes {
		if c := n.clientsOf(n.name); n != bad && c.Faults > 0 {
			s.Errorf("%s was blamed, too: %+v", n.name, c)
		}
	}
}

const (
	forwardMode = `mode = "forward"`
	byQueues    = `backend = "nfqueue"`
)

func TestGrayFailures(t *testing.T) {
	for _, c := range []struct {
		name  string
		fault grayFault
		plan  grayPlan
		short bool // also in short runs: each case takes half a minute
	}{
		{"firewall", firewall, grayPlan{directors: 3}, true},
		{"firewall, no TCP service known", firewall, grayPlan{noPorts: true}, false},
		{"firewall, forward, IPv6, router", firewall, grayPlan{share: forwardMode, ipv6: true, routed: true}, false},
		{"stateless firewall", statelessFirewall, grayPlan{}, true},
		{"stateless firewall, three directors", statelessFirewall, grayPlan{directors: 3}, false},
		{"dead server", deadServer, grayPlan{}, true},
		{"dead server, nfqueue", deadServer, grayPlan{share: byQueues}, false},
		{"no way back", noWayBack, grayPlan{share: forwardMode, routed: true}, false},
		{"no server reached", noServerReached, grayPlan{}, false},
		{"lost VLAN", lostVLAN, grayPlan{apart: true}, true},
		{"lost VLAN, forward", lostVLAN, grayPlan{apart: true, share: forwardMode}, false},
		{"routed to one", routedToOne, grayPlan{routed: true}, true},
		{"routed to one, IPv6", routedToOne, grayPlan{routed: true, ipv6: true}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			if testing.Short() && !c.short {
				t.Skip("not in short runs")
			}
			t.Parallel()
			s := newGraySite(t, c.plan)
			bad, other := s.begin()
			if c.fault.notMaster {
				bad = other
			}
			if c.plan.directors > 2 { // buckets move to more than one
				for _, n := range s.nodes {
					n.listen()
				}
				defer s.neverTwice()
				defer s.lab.client("datagrams", "br0", "10.9.0.9")()
			}
			s.survives(c.fault, bad)
			other.logged(`level=WARN msg="clients get nothing through a director" director=` + bad.name)
		})
	}
}

// With each forwarding method a director gets a firewall, and later loses its services.
func TestGrayFailuresOfIPVS(t *testing.T) {
	need.IPVS(t, need.Cluster)
	need.Long(t)
	for _, c := range []struct {
		name string
		plan grayPlan
	}{
		{"NAT", grayPlan{method: "-m"}},
		{"NAT, IPv6", grayPlan{method: "-m", ipv6: true}},
		{"direct routing, IPv6, nfqueue", grayPlan{method: "-g", ipv6: true, share: byQueues}},
		{"tunnel, forward", grayPlan{method: "-i", share: forwardMode}},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newGraySite(t, c.plan)
			master, other := s.begin()
			s.survives(emptyIPVS, other)
			s.settled()
			s.survives(firewall, master)
		})
	}
}

// A director that starts before keepalived takes no share, not even alone.
func TestEmptyIPVSAtBoot(t *testing.T) {
	need.IPVS(t, need.Cluster)
	need.Long(t)
	s := newGraySite(t, grayPlan{method: "-g"})
	late, other := s.nodes[0], s.nodes[1]
	s.run(late.ns, "ipvsadm -C")
	late.start()
	late.shows("this node is joining: waiting for virtual services in IPVS")
	other.start()
	s.until("the other serves", without(late))
	s.run(late.ns, "ipvsadm -A -s rr -t 10.9.0.100:80")
	late.shows("this node is joining: waiting for a real server in IPVS")
	s.servesEverybody()
	if st, err := late.status(); err != nil || st.Filter.Accepted > 0 {
		t.Errorf("it accepted %d packets (%v)", st.Filter.Accepted, err)
	}
	s.run(late.ns, "ipvsadm -a -t 10.9.0.100:80 -r 10.9.0.21 -g")
	s.until("both serve", s.even)
	s.servesEverybody()
}

// A fault of the switch that hits all directors is named with its cause. No director would
// serve better, so no share moves, neither at the fault nor at the repair.
func TestGrayFailuresOfAll(t *testing.T) {
	for _, c := range []struct{ name, hook, match, says string }{
		{"no flooding", "egress", "ether daddr 02:00:5e:00:01:01", "possible cause: the switch does not flood"},
		{"routed to none", "egress", "ether daddr 02:00:5e:00:01:01 ip ttl 63", "are not answered there (IPv4 through the router)"},
		{"ARP inspection", "ingress", "arp saddr ip 10.9.0.100", "possible cause: requests for a virtual address get no answer (ARP inspection"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := newGraySite(t, grayPlan{routed: true})
			s.begin()
			s.dropAt(c.hook, c.match, s.nodes...)
			s.run(s.near, "ip neigh flush to 10.9.0.100")
			s.until("health is critical", func(map[string]int) bool {
				st, err := s.nodes[0].status()
				return err == nil && st.Health().Level == api.Unserved
			})
			for _, n := range s.nodes {
				n.shows(c.says)
				n.logged(`level=WARN msg="clients get nothing through a director"`)
			}
			s.passAll()
			s.servesEverybody()
			for _, n := range s.nodes {
				n.shows("clients are answered through each")
				if c := n.clientsOf(n.name); c.Faults > 0 {
					t.Errorf("%s was blamed: %+v", n.name, c)
				}
			}
		})
	}
}

// A director that still has the virtual address on its interface draws the router's packets
// to its own MAC, and serves them. Both directors name the address.
func TestGrayStaleVIP(t *testing.T) {
	t.Parallel()
	s := newGraySite(t, grayPlan{routed: true})
	master, stale := s.begin()
	mac := strings.Fields(s.run(stale.ns, "ip -br link show eth0"))[2]
	hardware, err := net.ParseMAC(mac)
	s.must(err)
	s.run(stale.ns, "ip addr add 10.9.0.100/32 dev eth0")
	s.run(s.near, "ip neigh replace 10.9.0.100 dev eth0 lladdr "+mac) // its answer came first
	stale.shows("10.9.0.100 is on eth0")
	s.must(in(stale.ns, func() error { return claim(netip.MustParseAddr("10.9.0.100"), hardware) }))
	master.shows(stale.name + " answers for 10.9.0.100 with its own MAC")
	s.until("the router has handed ten probes back", func(map[string]int) bool {
		st, err := stale.status()
		return err == nil && st.Probes["void"] >= 10
	})
	if c := master.clientsOf(master.name); c.Faults > 0 {
		t.Errorf("the healthy director was blamed: %+v", c)
	}
	s.servesEverybody()
	s.run(stale.ns, "ip addr del 10.9.0.100/32 dev eth0")
	s.run(s.near, "ip neigh del 10.9.0.100 dev eth0")
	master.shows("clients are answered through each")
	s.until("both serve", s.even)
	s.servesEverybody()
}

// A fault in one share moves that share alone, and the first share's status names it.
func TestGrayFailureOfOneShare(t *testing.T) {
	t.Parallel()
	s := newGraySite(t, grayPlan{})
	s.edit("[share]", "[[share]]\nid = 1\naddresses = [\"10.9.0.107\"]\ninterface = \"eth0\"\ntarget = \"local\"\nprobe_ports = [80]\n[[share]]\nid = 7")
	bad, other := s.begin()
	has := func(buckets int) func(map[string]int) bool {
		return func(first map[string]int) bool {
			st, err := bad.status()
			return err == nil && s.even(first) && st.Shares[1].Share.Buckets == buckets
		}
	}
	other.shows("clients are answered through each")
	bad.deny("")
	s.until("it has the first share only", has(0))
	other.shows("share 7: clients get nothing through " + bad.name)
	s.servesEverybody()
	bad.allow()
	s.until("it has both again", has(128))
}

// A released director is probed, and as the master it moves the share of a newer director at
// fault. One of 0.1.0 reports nothing, and its silence counts against nobody.
func TestGrayFailureBesideReleased(t *testing.T) {
	t.Parallel()
	released.ForEach(t, grayFailureBesideReleased)
}

func grayFailureBesideReleased(t *testing.T, r released.Release) {
	t.Parallel()
	saru := released.Binaries(t, r).Saru
	s := newGraySite(t, grayPlan{directors: 3, noPorts: true})
	old, bad, third := s.nodes[0], s.nodes[1], s.nodes[2]
	old.editOwn("[share]", "[share]\nbackend = 'nftables'") // 0.1.0 has no bpf
	old.startWith(nil, "sh", "-c", `shift; exec "$0" "$@"`, saru)
	s.until("the old one serves", s.shared(1))
	bad.start()
	s.until("it was probed for some seconds", func(map[string]int) bool {
		st, err := bad.status()
		return err == nil && st.Probes["accepted"] >= 4
	})
	if c := bad.clientsOf(bad.name); c.Faults > 0 {
		t.Errorf("the new one was blamed: %+v", c)
	}
	third.start()
	s.until("the new ones probe each other", func(open map[string]int) bool {
		return s.even(open) && answered(bad.clientsOf(bad.name)) && answered(bad.clientsOf(third.name))
	})
	// Without probe_ports a director counts silence only after it has had an answer, and a
	// verdict needs both reporting directors. One of 0.1.0 does not report.
	witnesses := []string{old.name, third.name}
	if r.Commit == released.V010.Commit {
		witnesses = witnesses[1:]
	}
	s.until("every reporting director has had an answer", func(map[string]int) bool {
		c := bad.clientsOf(bad.name)
		return answered(c) && slices.Equal(c.By, witnesses)
	})
	s.survives(firewall, bad)
}
