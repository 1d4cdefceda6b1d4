package main

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"saru/internal/checkd/cluster/core"
	"saru/internal/daemon/control"
	"saru/internal/saru/api"
	"saru/internal/saru/verdict"
	"saru/test/need"
	"saru/test/released"
)

// A grayFault leaves a director alive, and its clients without an answer.
type grayFault struct {
	inject, repair func(s *graySite, bad *node)
	// wantStatus is a text that the director's status must show.
	wantStatus string
	// notMaster applies the fault to another director than the master, which also answers ARP.
	notMaster bool
	// isFoundWithoutProbes means that the directors' missing frames show the fault.
	isFoundWithoutProbes bool
}

var (
	statefulFirewall = grayFault{
		inject: func(s *graySite, bad *node) {
			s.run(bad.ns, "nft add table inet operator { chain in { type filter hook input priority 0 ; policy drop ; "+
				"iif lo accept ; ct state established,related accept ; meta l4proto icmpv6 accept ; } ; }")
		},
		repair:     func(_ *graySite, bad *node) { bad.unblockVIP() },
		wantStatus: "possible cause: its firewall drops packets by default",
	}
	// statelessFirewall keeps gossip out too, so only Ethernet frames pass.
	statelessFirewall = grayFault{
		inject: func(s *graySite, bad *node) {
			s.run(bad.ns, "nft add table inet operator { chain in { type filter hook input priority 0 ; policy drop ; iif lo accept ; } ; }")
		},
		repair: statefulFirewall.repair, wantStatus: statefulFirewall.wantStatus,
	}
	// tcpOnlyFirewall opens gossip's port for TCP alone. The members stay, but their news comes late.
	tcpOnlyFirewall = grayFault{
		inject: func(s *graySite, bad *node) {
			s.run(bad.ns, "nft add table inet udp_gossip { chain in { type filter hook input priority 0 ; udp dport 7946 drop ; } ; }")
			bad.blockVIP("")
		},
		repair: statefulFirewall.repair, wantStatus: "are not answered there",
	}
	deadServer = grayFault{
		inject: func(s *graySite, bad *node) { s.servers.stop(slices.Index(s.nodes, bad)) },
		repair: func(s *graySite, bad *node) {
			s.servers.start(s.lab, bad, slices.Index(s.nodes, bad), s.addrs.network, ":80")
		},
		wantStatus: "no server listens on its TCP port 80",
	}
	noReturnRoute = grayFault{
		inject:     func(s *graySite, bad *node) { s.run(bad.ns, "ip rule add from 10.9.0.100 prohibit pref 10") },
		repair:     func(s *graySite, bad *node) { s.run(bad.ns, "ip rule del pref 10") },
		wantStatus: "are not answered there",
	}
	noServerReached = grayFault{
		inject:     func(_ *graySite, bad *node) { bad.blockVIP("tcp flags syn") },
		repair:     func(_ *graySite, bad *node) { bad.unblockVIP() },
		wantStatus: "answered by no real server",
	}
	lostVLAN = grayFault{
		inject:     func(s *graySite, bad *node) { s.run(s.switchNS, "ip link set "+bad.name+" nomaster") },
		repair:     func(s *graySite, bad *node) { s.run(s.switchNS, "ip link set "+bad.name+" master br0") },
		wantStatus: "cut off from the clients' LAN", isFoundWithoutProbes: true,
	}
	// With routedToOne the switch floods the directors' frames, but sends the router's frames
	// to the master alone.
	routedToOne = grayFault{
		inject: func(s *graySite, bad *node) {
			router := strings.Fields(s.run(s.neighbourNS, "ip -br link show eth0"))[2]
			s.dropAtSwitch("egress", "ether saddr "+router+" ether daddr 02:00:5e:00:01:01", bad)
		},
		repair:     func(s *graySite, _ *node) { s.stopDropping() },
		wantStatus: "through the router), and answered through others", notMaster: true,
	}
	emptyIPVS = grayFault{
		inject:     func(s *graySite, bad *node) { s.run(bad.ns, "ipvsadm -C") },
		repair:     (*graySite).addService,
		wantStatus: "waiting for virtual services in IPVS",
	}
)

const trialLogText = "this director takes a few buckets"

// checkRecovery checks that the others take the share of a director at fault and serve all
// clients, and that it gets its share back in the first trial after the repair. It logs how long
// both took.
func (s *graySite) checkRecovery(f grayFault, bad *node) {
	s.Helper()
	f.inject(s, bad)
	mark := time.Now()
	s.awaitBuckets("the others have its share", servedWithout(bad))
	out := time.Since(mark)
	s.awaitAllClientsServed()
	bad.awaitStatusText(f.wantStatus)
	f.repair(s, bad)
	mark = time.Now()
	trialsBeforeRepair := bad.countLogText(trialLogText)
	s.awaitBuckets("it has its share again", s.isEvenlyShared)
	s.Logf("%s: no share after %.1f s, back %.1f s after the repair", s.Name(), out.Seconds(), time.Since(mark).Seconds())
	s.awaitAllClientsServed()
	if trials := bad.countLogText(trialLogText) - trialsBeforeRepair; trials > 1 {
		s.Errorf("%s needed %d trials after its repair, want at most 1", bad.name, trials)
	}
	for _, n := range s.nodes {
		if c := n.clientsOf(n.name); n != bad && c.FailureCount > 0 {
			s.Errorf("%s was blamed, too: %+v", n.name, c)
		}
	}
}

const (
	forwardModeKey = `mode = "forward"`
	nfqueueKey     = `backend = "nfqueue"`
)

func TestProbesDetectGrayFailures(t *testing.T) {
	need.Target(t, "bench-gray")
	for _, c := range []struct {
		name  string
		fault grayFault
		plan  graySiteOptions
		// short selects the case for short runs too. Each case takes half a minute.
		short bool
	}{
		{"firewall", statefulFirewall, graySiteOptions{directors: 3}, true},
		{"firewall, no TCP service known", statefulFirewall, graySiteOptions{noProbePorts: true}, false},
		{"firewall, forward, IPv6, router", statefulFirewall, graySiteOptions{shareKeys: forwardModeKey, ipv6: true, routed: true}, false},
		{"stateless firewall", statelessFirewall, graySiteOptions{}, true},
		{"stateless firewall, three directors", statelessFirewall, graySiteOptions{directors: 3}, false},
		{"firewall, gossip over TCP only", tcpOnlyFirewall, graySiteOptions{}, false},
		{"dead server", deadServer, graySiteOptions{}, true},
		{"dead server, nfqueue", deadServer, graySiteOptions{shareKeys: nfqueueKey}, false},
		{"no way back", noReturnRoute, graySiteOptions{shareKeys: forwardModeKey, routed: true}, false},
		{"no server reached", noServerReached, graySiteOptions{}, false},
		{"lost VLAN", lostVLAN, graySiteOptions{clusterNetwork: true}, true},
		{"lost VLAN, forward", lostVLAN, graySiteOptions{clusterNetwork: true, shareKeys: forwardModeKey}, false},
		{"routed to one", routedToOne, graySiteOptions{routed: true}, true},
		{"routed to one, IPv6", routedToOne, graySiteOptions{routed: true, ipv6: true}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			if !c.short {
				need.LongCase(t)
			}
			t.Parallel()
			s := newGraySite(t, c.plan)
			bad, other := s.startAndAwaitProbes()
			if c.fault.notMaster {
				bad = other
			}
			// With three directors the buckets move to more than one taker.
			if c.plan.directors > 2 {
				for _, n := range s.nodes {
					n.recordDatagrams()
				}
				defer s.checkNoDuplicates()
				defer s.lab.startClient("datagrams", "br0", "10.9.0.9")()
			}
			s.checkRecovery(c.fault, bad)
			if c.fault.isFoundWithoutProbes {
				bad.awaitWarning("cut off from the clients' LAN")
				return
			}
			other.awaitLogText(`level=WARN msg="clients get nothing through a director" director=` + bad.name)
		})
	}
}

// With each forwarding method a director gets a firewall, and later loses its services.
func TestProbesDetectGrayFailuresOfIPVS(t *testing.T) {
	need.Target(t, "bench-gray", need.CountedClock)
	need.IPVS(t, need.Cluster)
	need.Long(t)
	// TestProbesDetectGrayFailures has the firewall, and TestDirectorsProbeEachOtherThroughIPVS the lost
	// services.
	need.Variation(t)
	for _, c := range []struct {
		name string
		plan graySiteOptions
	}{
		{"NAT", graySiteOptions{method: "-m"}},
		{"NAT, IPv6", graySiteOptions{method: "-m", ipv6: true}},
		{"direct routing, IPv6, nfqueue", graySiteOptions{method: "-g", ipv6: true, shareKeys: nfqueueKey}},
		{"tunnel, forward", graySiteOptions{method: "-i", shareKeys: forwardModeKey}},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newGraySite(t, c.plan)
			master, other := s.startAndAwaitProbes()
			s.checkRecovery(emptyIPVS, other)
			s.awaitSettled()
			s.checkRecovery(statefulFirewall, master)
		})
	}
}

// A director that starts before keepalived takes no share, not even alone.
func TestDirectorWithEmptyIPVSTakesNoShare(t *testing.T) {
	need.IPVS(t, need.Cluster)
	need.Long(t)
	// TestRebootRefusesNoConnection also starts saru before keepalived.
	need.Variation(t)
	s := newGraySite(t, graySiteOptions{method: "-g"})
	late, other := s.nodes[0], s.nodes[1]
	s.run(late.ns, "ipvsadm -C")
	late.start()
	late.awaitStatusText("waiting for virtual services in IPVS")
	other.start()
	s.awaitBuckets("the other serves", servedWithout(late))
	s.run(late.ns, "ipvsadm -A -s rr -t 10.9.0.100:80")
	// The status shows the wait only until saru has found which service is empty.
	late.awaitLogText("waiting for a real server in IPVS")
	late.awaitStatusText(late.name + ": no real server is up")
	s.awaitAllClientsServed()
	if st, err := late.status(); err != nil || st.Filter.AcceptedPackets > 0 {
		t.Errorf("it accepted %d packets (%v)", st.Filter.AcceptedPackets, err)
	}
	s.run(late.ns, "ipvsadm -a -t 10.9.0.100:80 -r 10.9.0.21 -g")
	s.awaitBuckets("both serve", s.isEvenlyShared)
	s.awaitAllClientsServed()
}

// A fault of the switch that hits all directors is named with its cause. No director would
// serve better, so no share moves, neither at the fault nor at the repair.
func TestSwitchFaultAffectingAllDirectorsMovesNoShare(t *testing.T) {
	for _, c := range []struct{ name, hook, match, wantText string }{
		{"no flooding", "egress", "ether daddr 02:00:5e:00:01:01", "probably the switch does not flood"},
		{"routed to none", "egress", "ether daddr 02:00:5e:00:01:01 ip ttl 63", "are not answered there (IPv4 through the router)"},
		{"ARP inspection", "ingress", "arp saddr ip 10.9.0.100", "probably requests for a virtual address get no answer"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := newGraySite(t, graySiteOptions{routed: true})
			s.startAndAwaitProbes()
			s.dropAtSwitch(c.hook, c.match, s.nodes...)
			s.run(s.neighbourNS, "ip neigh flush to 10.9.0.100")
			s.awaitBuckets("health is critical", func(map[string]int) bool {
				st, err := s.nodes[0].status()
				return err == nil && st.Health().Level == api.ClientsUnserved
			})
			for _, n := range s.nodes {
				n.awaitStatusText(c.wantText)
				n.awaitLogText(`level=WARN msg="clients get nothing through a director"`)
			}
			s.stopDropping()
			s.awaitAllClientsServed()
			for _, n := range s.nodes {
				n.await(answersClients)
				if c := n.clientsOf(n.name); c.FailureCount > 0 {
					t.Errorf("%s was blamed: %+v", n.name, c)
				}
			}
		})
	}
}

// A director that still has the virtual address on its interface draws the router's packets
// to its own MAC, and serves them. Both directors name the address.
func TestStaleVIPIsReportedWithoutBlamingMaster(t *testing.T) {
	t.Parallel()
	s := newGraySite(t, graySiteOptions{routed: true})
	master, stale := s.startAndAwaitProbes()
	mac := strings.Fields(s.run(stale.ns, "ip -br link show eth0"))[2]
	hardware, err := net.ParseMAC(mac)
	s.must(err)
	s.run(stale.ns, "ip addr add 10.9.0.100/32 dev eth0")
	// This simulates that the stale director's ARP reply came first.
	s.run(s.neighbourNS, "ip neigh replace 10.9.0.100 dev eth0 lladdr "+mac)
	stale.awaitStatusText("10.9.0.100 is on eth0")
	s.must(inNamespace(stale.ns, func() error { return claimAddress(netip.MustParseAddr("10.9.0.100"), hardware) }))
	master.awaitStatusText(stale.name + " answers for 10.9.0.100 with its own MAC")
	s.awaitBuckets("the router has handed ten probes back", func(map[string]int) bool {
		st, err := stale.status()
		return err == nil && st.ProbeCountByOutcome["void"] >= 10
	})
	if c := master.clientsOf(master.name); c.FailureCount > 0 {
		t.Errorf("the healthy director was blamed: %+v", c)
	}
	s.awaitAllClientsServed()
	s.run(stale.ns, "ip addr del 10.9.0.100/32 dev eth0")
	s.run(s.neighbourNS, "ip neigh del 10.9.0.100 dev eth0")
	master.await(answersClients)
	s.awaitBuckets("both serve", s.isEvenlyShared)
	s.awaitAllClientsServed()
}

// A fault in one share moves that share alone, and the first share's status names it.
func TestGrayFailureMovesOnlyAffectedShare(t *testing.T) {
	t.Parallel()
	s := newGraySite(t, graySiteOptions{})
	s.editConfig("[share]", "[[share]]\nid = 1\naddresses = [\"10.9.0.107\"]\ninterface = \"eth0\"\ntarget = \"local\"\nprobe_ports = [80]\n[[share]]\nid = 7")
	bad, other := s.startAndAwaitProbes()
	has := func(buckets int) func(map[string]int) bool {
		return func(first map[string]int) bool {
			st, err := bad.status()
			return err == nil && s.isEvenlyShared(first) && st.Shares[1].Share.OpenBuckets == buckets
		}
	}
	other.await(answersClients)
	bad.blockVIP("")
	s.awaitBuckets("it has the first share only", has(0))
	other.await(func(st *api.Status) bool {
		return slices.ContainsFunc(st.ClusterVerdict().Problems, func(p verdict.Problem) bool {
			return p.Kind == verdict.KindClientsUnanswered && p.Share == 7 && p.Level == verdict.Degraded && slices.Equal(p.Directors, []string{bad.name})
		})
	})
	s.awaitAllClientsServed()
	bad.unblockVIP()
	s.awaitBuckets("it has both again", has(128))
}

// A released director is probed, and as the master it moves the share of a newer director at
// fault. One of 0.1.0 reports nothing, and its silence counts against nobody.
func TestGrayFailureMovesShareWhenMasterRunsOlderRelease(t *testing.T) {
	t.Parallel()
	released.ForEach(t, testGrayFailureBesideReleased)
}

func testGrayFailureBesideReleased(t *testing.T, r released.Release) {
	released.LongUnlessNewest(t, r)
	t.Parallel()
	saru := released.Binaries(t, r).Saru
	s := newGraySite(t, graySiteOptions{directors: 3, noProbePorts: true})
	old, bad, third := s.nodes[0], s.nodes[1], s.nodes[2]
	// Release 0.1.0 has no backend bpf.
	old.editOwnConfig("[share]", "[share]\nbackend = 'nftables'")
	old.startWith(nil, "sh", "-c", `shift; exec "$0" "$@"`, saru)
	s.awaitBuckets("the old one serves", s.sharedBy(1))
	bad.start()
	s.awaitBuckets("it was probed for some seconds", func(map[string]int) bool {
		st, err := bad.status()
		return err == nil && st.ProbeCountByOutcome["accepted"] >= 4
	})
	if c := bad.clientsOf(bad.name); c.FailureCount > 0 {
		t.Errorf("the new one was blamed: %+v", c)
	}
	third.start()
	s.awaitBuckets("the new ones probe each other", func(open map[string]int) bool {
		return s.isEvenlyShared(open) && isAnswered(bad.clientsOf(bad.name)) && isAnswered(bad.clientsOf(third.name))
	})
	// Without probe_ports a director counts silence only after it has had an answer, and a
	// verdict needs both reporting directors. One of 0.1.0 does not report.
	witnesses := []string{old.name, third.name}
	if r.Commit == released.V010.Commit {
		witnesses = witnesses[1:]
	}
	s.awaitBuckets("every reporting director has had an answer", func(map[string]int) bool {
		c := bad.clientsOf(bad.name)
		return isAnswered(c) && slices.Equal(c.ProbingDirectors, witnesses)
	})
	s.checkRecovery(statefulFirewall, bad)
}

// The last director that serves clients does not hand them to one that is known to fail.
func TestDrainIsRefusedIfOtherDirectorFailsProbes(t *testing.T) {
	t.Parallel()
	s := newGraySite(t, graySiteOptions{})
	bad, good := s.startAndAwaitProbes()
	deadServer.inject(s, bad)
	s.awaitBuckets("the failing director is out", servedWithout(bad))
	out, err := good.saru("drain")
	if err == nil || !strings.Contains(fmt.Sprintf("%s %v", out, err), "no other director serves clients") {
		t.Errorf("saru drain: %q, %v", out, err)
	}
	st, err := good.status()
	s.must(err)
	if st.State == "draining" {
		t.Errorf("%s drains, and has %d buckets", good.name, st.Share.OpenBuckets)
	}
}

// A director serves without a checkd. It gives its share away while its checkd alone cannot
// reach the real servers, and takes the share back when that checkd dies.
func TestDirectorCutOffFromServersGivesShareAway(t *testing.T) {
	const reason = "this director cannot reach 2 of the 2 healthy real servers"
	l := newLab(t, 2, "")
	d1, d2, socket := l.nodes[0], l.nodes[1], l.dir+"/checkd.sock"
	text, err := os.ReadFile(d1.conf)
	l.must(err)
	l.must(os.WriteFile(d1.conf, bytes.Replace(text, []byte("[control]"), []byte("[control]\ncheckd = '"+socket+"'"), 1), 0o600))
	l.start()

	routes := http.NewServeMux()
	routes.HandleFunc("GET /cluster", func(w http.ResponseWriter, _ *http.Request) {
		control.WriteJSON(w, core.Status{UnreachableServersProblem: reason})
	})
	checkd, err := control.Listen("checkd", socket, routes)
	l.must(err)
	ctx, kill := context.WithCancel(t.Context())
	defer kill()
	ended := make(chan error, 1)
	go func() { ended <- checkd.Run(ctx) }()

	l.awaitBuckets("d2 has all buckets", func(open map[string]int) bool { return open[d2.name] == 256 })
	for _, command := range []string{"status", "health"} {
		if out, _ := d1.saru(command); !strings.Contains(out, "degraded") || !strings.Contains(out, "checkd: "+reason) {
			t.Errorf("%s lacks the reason:\n%s", command, out)
		}
	}
	kill()
	l.must(<-ended)
	l.awaitBuckets("both serve again", l.sharedBy(2))
}
