package fitness

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"

	"saru/internal/checkd/cluster/core"
	"saru/internal/daemon/control"
	"saru/internal/saru/api"
	"saru/internal/saru/verdict"
	"saru/test/lib/need"
	"saru/test/lib/released"
	"saru/test/lib/sarulab"
)

// A grayFault leaves a director alive, and its clients without an answer.
type grayFault struct {
	inject, repair func(s *sarulab.ProbedCluster, bad *sarulab.Node)
	// wantStatus is a text that the director's status must show.
	wantStatus string
	// isFoundWithoutProbes means that the director finds the fault by itself.
	isFoundWithoutProbes bool
}

var (
	statefulFirewall = grayFault{
		inject: func(s *sarulab.ProbedCluster, bad *sarulab.Node) {
			s.RunIn(bad.NS, "nft add table inet operator { chain in { type filter hook input priority 0 ; policy drop ; "+
				"iif lo accept ; ct state established,related accept ; meta l4proto icmpv6 accept ; } ; }")
		},
		repair:     func(_ *sarulab.ProbedCluster, bad *sarulab.Node) { unblockVIP(bad) },
		wantStatus: "possible cause: its firewall drops packets by default",
	}
	// statelessFirewall keeps gossip out too, so only Ethernet frames pass.
	statelessFirewall = grayFault{
		inject: func(s *sarulab.ProbedCluster, bad *sarulab.Node) {
			s.RunIn(bad.NS, "nft add table inet operator { chain in { type filter hook input priority 0 ; policy drop ; iif lo accept ; } ; }")
		},
		repair: statefulFirewall.repair, wantStatus: statefulFirewall.wantStatus,
	}
	// tcpOnlyFirewall opens gossip's port for TCP alone. The members stay, but their news comes late.
	tcpOnlyFirewall = grayFault{
		inject: func(s *sarulab.ProbedCluster, bad *sarulab.Node) {
			s.RunIn(bad.NS, "nft add table inet udp_gossip { chain in { type filter hook input priority 0 ; udp dport 7946 drop ; } ; }")
			bad.BlockVIP("")
		},
		repair: statefulFirewall.repair, wantStatus: "are not answered there",
	}
	deadServer = grayFault{
		inject: func(s *sarulab.ProbedCluster, bad *sarulab.Node) { s.Servers.Stop(slices.Index(s.Nodes, bad)) },
		repair: func(s *sarulab.ProbedCluster, bad *sarulab.Node) {
			s.Servers.Start(s.Lab, bad, slices.Index(s.Nodes, bad), s.Addrs.Network, ":80")
		},
		wantStatus: "no server listens on its TCP port 80", isFoundWithoutProbes: true,
	}
	noReturnRoute = grayFault{
		inject: func(s *sarulab.ProbedCluster, bad *sarulab.Node) {
			s.RunIn(bad.NS, "ip rule add from 10.9.0.100 prohibit pref 10")
		},
		repair:     func(s *sarulab.ProbedCluster, bad *sarulab.Node) { s.RunIn(bad.NS, "ip rule del pref 10") },
		wantStatus: "are not answered there",
	}
	noServerReached = grayFault{
		inject:     func(_ *sarulab.ProbedCluster, bad *sarulab.Node) { bad.BlockVIP("tcp flags syn") },
		repair:     func(_ *sarulab.ProbedCluster, bad *sarulab.Node) { unblockVIP(bad) },
		wantStatus: "answered by no real server",
	}
	lostVLAN = grayFault{
		inject: func(s *sarulab.ProbedCluster, bad *sarulab.Node) {
			s.RunIn(s.SwitchNS, "ip link set "+bad.Name+" nomaster")
		},
		repair: func(s *sarulab.ProbedCluster, bad *sarulab.Node) {
			s.RunIn(s.SwitchNS, "ip link set "+bad.Name+" master br0")
		},
		wantStatus: "cut off from the clients' LAN", isFoundWithoutProbes: true,
	}
	emptyIPVS = grayFault{
		inject:     func(s *sarulab.ProbedCluster, bad *sarulab.Node) { s.RunIn(bad.NS, "ipvsadm -C") },
		repair:     (*sarulab.ProbedCluster).AddService,
		wantStatus: "waiting for virtual services in IPVS",
	}
)

const trialLogText = "this director takes a few buckets"

// checkRecovery checks that the others take the share of a director at fault and serve all
// clients, and that it gets its share back in the first trial after the repair. It logs how long
// both took.
func checkRecovery(s *sarulab.ProbedCluster, f grayFault, bad *sarulab.Node) {
	s.Helper()
	f.inject(s, bad)
	mark := time.Now()
	s.AwaitBuckets("the others have its share", sarulab.ServedWithout(bad))
	out := time.Since(mark)
	s.AwaitAllClientsServed()
	bad.AwaitStatusText(f.wantStatus)
	f.repair(s, bad)
	mark = time.Now()
	trialsBeforeRepair := bad.CountLogText(trialLogText)
	s.AwaitBuckets("it has its share again", s.IsEvenlyShared)
	s.Logf("%s: no share after %.1f s, back %.1f s after the repair", s.Name(), out.Seconds(), time.Since(mark).Seconds())
	s.AwaitAllClientsServed()
	if trials := bad.CountLogText(trialLogText) - trialsBeforeRepair; trials > 1 {
		s.Errorf("%s needed %d trials after its repair, want at most 1", bad.Name, trials)
	}
	for _, n := range s.Nodes {
		if c := n.ClientsOf(n.Name); n != bad && c.FailureCount > 0 {
			s.Errorf("%s was blamed, too: %+v", n.Name, c)
		}
	}
}

func TestProbesDetectGrayFailures(t *testing.T) {
	need.Target(t, "bench-gray")
	for _, c := range []struct {
		name  string
		fault grayFault
		plan  sarulab.ProbedOptions
		// short selects the case for short runs too. Each case takes half a minute.
		short bool
	}{
		{"firewall", statefulFirewall, sarulab.ProbedOptions{Directors: 3}, true},
		{"firewall, no TCP service known", statefulFirewall, sarulab.ProbedOptions{NoProbePorts: true}, false},
		{"firewall, flood, IPv6, router", statefulFirewall, sarulab.ProbedOptions{ShareKeys: sarulab.FloodModeKey, IPv6: true, Routed: true}, false},
		{"stateless firewall", statelessFirewall, sarulab.ProbedOptions{}, true},
		{"stateless firewall, three directors", statelessFirewall, sarulab.ProbedOptions{Directors: 3}, false},
		{"firewall, gossip over TCP only", tcpOnlyFirewall, sarulab.ProbedOptions{}, false},
		{"dead server", deadServer, sarulab.ProbedOptions{}, true},
		{"dead server, nfqueue", deadServer, sarulab.ProbedOptions{ShareKeys: sarulab.NfqueueKey}, false},
		{"no way back", noReturnRoute, sarulab.ProbedOptions{Routed: true}, false},
		{"no server reached", noServerReached, sarulab.ProbedOptions{}, false},
		{"lost VLAN", lostVLAN, sarulab.ProbedOptions{ClusterNetwork: true}, true},
		{"lost VLAN, flood", lostVLAN, sarulab.ProbedOptions{ClusterNetwork: true, ShareKeys: sarulab.FloodModeKey}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			if !c.short {
				need.LongCase(t)
			}
			t.Parallel()
			s := sarulab.NewProbedCluster(t, c.plan)
			bad, other := s.StartAndAwaitProbes()
			// With three directors the buckets move to more than one taker.
			if c.plan.Directors > 2 {
				for _, n := range s.Nodes {
					n.RecordDatagrams()
				}
				defer s.CheckNoDuplicates()
				defer s.Lab.StartClient("datagrams", "br0", "10.9.0.9")()
			}
			checkRecovery(s, c.fault, bad)
			if c.fault.isFoundWithoutProbes {
				bad.AwaitWarning(c.fault.wantStatus)
				return
			}
			other.AwaitLogText(`level=WARN msg="clients get nothing through a director" director=` + bad.Name)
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
		plan sarulab.ProbedOptions
	}{
		{"NAT", sarulab.ProbedOptions{Method: "-m"}},
		{"NAT, IPv6", sarulab.ProbedOptions{Method: "-m", IPv6: true}},
		{"direct routing, IPv6, nfqueue", sarulab.ProbedOptions{Method: "-g", IPv6: true, ShareKeys: sarulab.NfqueueKey}},
		{"tunnel, flood", sarulab.ProbedOptions{Method: "-i", ShareKeys: sarulab.FloodModeKey}},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := sarulab.NewProbedCluster(t, c.plan)
			master, other := s.StartAndAwaitProbes()
			checkRecovery(s, emptyIPVS, other)
			s.AwaitSettled()
			checkRecovery(s, statefulFirewall, master)
		})
	}
}

// A director that starts before keepalived takes no share, not even alone.
func TestDirectorWithEmptyIPVSTakesNoShare(t *testing.T) {
	need.IPVS(t, need.Cluster)
	need.Long(t)
	// TestRebootRefusesNoConnection also starts saru before keepalived.
	need.Variation(t)
	s := sarulab.NewProbedCluster(t, sarulab.ProbedOptions{Method: "-g"})
	late, other := s.Nodes[0], s.Nodes[1]
	s.RunIn(late.NS, "ipvsadm -C")
	late.Start()
	late.AwaitStatusText("waiting for virtual services in IPVS")
	other.Start()
	s.AwaitBuckets("the other serves", sarulab.ServedWithout(late))
	s.RunIn(late.NS, "ipvsadm -A -s rr -t 10.9.0.100:80")
	// The status shows the wait only until saru has found which service is empty.
	late.AwaitLogText("waiting for a real server in IPVS")
	late.AwaitStatusText(late.Name + ": no real server is up")
	s.AwaitAllClientsServed()
	if st, err := late.Status(); err != nil || st.Filter.AcceptedPackets > 0 {
		t.Errorf("it accepted %d packets (%v)", st.Filter.AcceptedPackets, err)
	}
	s.RunIn(late.NS, "ipvsadm -a -t 10.9.0.100:80 -r 10.9.0.21 -g")
	s.AwaitBuckets("both serve", s.IsEvenlyShared)
	s.AwaitAllClientsServed()
}

// The switch floods the directors' frames, but sends the router's frames to the master alone.
func TestProbesThroughTheRouterOnlyWarn(t *testing.T) {
	t.Parallel()
	s := sarulab.NewProbedCluster(t, sarulab.ProbedOptions{ShareKeys: `mode = "flood"`, Routed: true})
	_, bad := s.StartAndAwaitProbes()
	router := strings.Fields(s.RunIn(s.NeighbourNS, "ip -br link show eth0"))[2]
	s.DropAtSwitch("egress", "ether saddr "+router+" ether daddr 02:00:5e:00:01:01", bad)
	bad.AwaitStatusText("through the router), and answered through others")
	// A fault moves the share within a second.
	time.Sleep(3 * time.Second)
	if bad.CountLogText("gives its share to other directors") > 0 {
		t.Errorf("%s has given its share away", bad.Name)
	}
	s.StopDropping()
	s.AwaitHealthEverywhere(verdict.Healthy)
}

// A fault of the switch that hits all directors is named with its cause. No director would
// serve better, so no share moves, neither at the fault nor at the repair.
func TestSwitchFaultAffectingAllDirectorsMovesNoShare(t *testing.T) {
	for _, c := range []struct{ name, hook, match, wantText string }{
		{"no flooding", "egress", "ether daddr 02:00:5e:00:01:01", "probably the switch does not flood"},
		{"routed to none", "egress", "ether daddr 02:00:5e:00:01:01 ip ttl 63", "are not answered there (IPv4 through the router)"},
		{"ARP inspection", "ingress", "arp saddr ip 10.9.0.100", "probably requests for a virtual IP get no answer"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := sarulab.NewProbedCluster(t, sarulab.ProbedOptions{ShareKeys: sarulab.FloodModeKey, Routed: true})
			s.StartAndAwaitProbes()
			s.DropAtSwitch(c.hook, c.match, s.Nodes...)
			s.RunIn(s.NeighbourNS, "ip neigh flush to 10.9.0.100")
			s.AwaitBuckets("health is critical", func(map[string]int) bool {
				st, err := s.Nodes[0].Status()
				return err == nil && st.Health().Level == api.ClientsUnserved
			})
			for _, n := range s.Nodes {
				n.AwaitStatusText(c.wantText)
				n.AwaitLogText(`level=WARN msg="clients get nothing through a director"`)
			}
			s.StopDropping()
			s.AwaitAllClientsServed()
			for _, n := range s.Nodes {
				n.Await(sarulab.AnswersClients)
				if c := n.ClientsOf(n.Name); c.FailureCount > 0 {
					t.Errorf("%s was blamed: %+v", n.Name, c)
				}
			}
		})
	}
}

// A director that still has the virtual address on its interface draws the router's packets
// to its own MAC, and serves them. Both directors name the address.
func TestStaleVIPIsReportedWithoutBlamingMaster(t *testing.T) {
	t.Parallel()
	s := sarulab.NewProbedCluster(t, sarulab.ProbedOptions{ShareKeys: sarulab.FloodModeKey, Routed: true})
	master, stale := s.StartAndAwaitProbes()
	mac := strings.Fields(s.RunIn(stale.NS, "ip -br link show eth0"))[2]
	hardware, err := net.ParseMAC(mac)
	s.Must(err)
	s.RunIn(stale.NS, "ip addr add 10.9.0.100/32 dev eth0")
	// This simulates that the stale director's ARP reply came first.
	s.RunIn(s.NeighbourNS, "ip neigh replace 10.9.0.100 dev eth0 lladdr "+mac)
	stale.AwaitStatusText("10.9.0.100 is on eth0")
	s.Must(sarulab.InNamespace(stale.NS, func() error { return sarulab.ClaimAddress(netip.MustParseAddr("10.9.0.100"), hardware) }))
	master.AwaitStatusText(stale.Name + " answers for 10.9.0.100 with its own MAC")
	s.AwaitBuckets("the router has handed ten probes back", func(map[string]int) bool {
		st, err := stale.Status()
		return err == nil && st.ProbeCountByOutcome["void"] >= 10
	})
	if c := master.ClientsOf(master.Name); c.FailureCount > 0 {
		t.Errorf("the healthy director was blamed: %+v", c)
	}
	s.AwaitAllClientsServed()
	s.RunIn(stale.NS, "ip addr del 10.9.0.100/32 dev eth0")
	s.RunIn(s.NeighbourNS, "ip neigh del 10.9.0.100 dev eth0")
	master.Await(sarulab.AnswersClients)
	s.AwaitBuckets("both serve", s.IsEvenlyShared)
	s.AwaitAllClientsServed()
}

// A fault in one share moves that share alone, and the first share's status names it.
func TestGrayFailureMovesOnlyAffectedShare(t *testing.T) {
	t.Parallel()
	s := sarulab.NewProbedCluster(t, sarulab.ProbedOptions{})
	s.EditConfig("[share]", "[[share]]\nid = 1\naddresses = [\"10.9.0.107\"]\ninterface = \"eth0\"\ntarget = \"local\"\nprobe_ports = [80]\n[[share]]\nid = 7")
	bad, other := s.StartAndAwaitProbes()
	has := func(buckets int) func(map[string]int) bool {
		return func(first map[string]int) bool {
			st, err := bad.Status()
			return err == nil && s.IsEvenlyShared(first) && st.Shares[1].Share.OpenBuckets == buckets
		}
	}
	other.Await(sarulab.AnswersClients)
	bad.BlockVIP("")
	s.AwaitBuckets("it has the first share only", has(0))
	other.Await(func(st *api.Status) bool {
		return slices.ContainsFunc(st.ClusterVerdict().Problems, func(p verdict.Problem) bool {
			return p.Kind == verdict.KindClientsUnanswered && p.Share == 7 && p.Level == verdict.Degraded && slices.Equal(p.Directors, []string{bad.Name})
		})
	})
	s.AwaitAllClientsServed()
	unblockVIP(bad)
	s.AwaitBuckets("it has both again", has(128))
}

// A released director is probed, and as the master it moves the share of a newer director at
// fault.
func TestGrayFailureMovesShareWhenMasterRunsRelease(t *testing.T) {
	t.Parallel()
	saru := released.Binaries(t, released.Newest).Saru
	s := sarulab.NewProbedCluster(t, sarulab.ProbedOptions{Directors: 3, NoProbePorts: true})
	old, bad, third := s.Nodes[0], s.Nodes[1], s.Nodes[2]
	old.StartProgram(saru)
	s.AwaitBuckets("the old one serves", s.SharedBy(1))
	bad.Start()
	s.AwaitBuckets("it was probed for some seconds", func(map[string]int) bool {
		st, err := bad.Status()
		return err == nil && st.ProbeCountByOutcome["accepted"] >= 4
	})
	if c := bad.ClientsOf(bad.Name); c.FailureCount > 0 {
		t.Errorf("the new one was blamed: %+v", c)
	}
	third.Start()
	s.AwaitBuckets("the new ones probe each other", func(open map[string]int) bool {
		return s.IsEvenlyShared(open) && sarulab.IsAnswered(bad.ClientsOf(bad.Name)) && sarulab.IsAnswered(bad.ClientsOf(third.Name))
	})
	// Without probe_ports a director counts silence only after it has had an answer, and a
	// verdict needs both reporting directors.
	witnesses := []string{old.Name, third.Name}
	s.AwaitBuckets("every reporting director has had an answer", func(map[string]int) bool {
		c := bad.ClientsOf(bad.Name)
		return sarulab.IsAnswered(c) && slices.Equal(c.ProbingDirectors, witnesses)
	})
	checkRecovery(s, statefulFirewall, bad)
}

// The last director that serves clients does not hand them to one that is known to fail.
func TestDrainIsRefusedIfOtherDirectorFailsProbes(t *testing.T) {
	t.Parallel()
	s := sarulab.NewProbedCluster(t, sarulab.ProbedOptions{})
	bad, good := s.StartAndAwaitProbes()
	deadServer.inject(s, bad)
	s.AwaitBuckets("the failing director is out", sarulab.ServedWithout(bad))
	out, err := good.Saru("drain")
	if err == nil || !strings.Contains(fmt.Sprintf("%s %v", out, err), "no other director serves clients") {
		t.Errorf("saru drain: %q, %v", out, err)
	}
	st, err := good.Status()
	s.Must(err)
	if st.State == "draining" {
		t.Errorf("%s drains, and has %d buckets", good.Name, st.Share.OpenBuckets)
	}
}

// A director serves without a checkd. It gives its share away while its checkd alone cannot
// reach the real servers, and takes the share back when that checkd dies.
func TestDirectorCutOffFromServersGivesShareAway(t *testing.T) {
	const reason = "this director cannot reach 2 of the 2 healthy real servers"
	l := sarulab.New(t, 2, "")
	d1, d2, socket := l.Nodes[0], l.Nodes[1], l.Dir+"/checkd.sock"
	d1.EditOwnConfig("[control]", "[control]\ncheckd = '"+socket+"'")
	l.Start()

	routes := http.NewServeMux()
	routes.HandleFunc("GET /cluster", func(w http.ResponseWriter, _ *http.Request) {
		control.WriteJSON(w, core.Status{UnreachableServersProblem: reason})
	})
	checkd, err := control.Listen("checkd", socket, routes)
	l.Must(err)
	ctx, kill := context.WithCancel(t.Context())
	defer kill()
	ended := make(chan error, 1)
	go func() { ended <- checkd.Run(ctx) }()

	l.AwaitBuckets("d2 has all buckets", func(open map[string]int) bool { return open[d2.Name] == 256 })
	for _, command := range []string{"status", "health"} {
		if out, _ := d1.Saru(command); !strings.Contains(out, "degraded") || !strings.Contains(out, "checkd: "+reason) {
			t.Errorf("%s lacks the reason:\n%s", command, out)
		}
	}
	kill()
	l.Must(<-ended)
	l.AwaitBuckets("both serve again", l.SharedBy(2))
}

// Another tool's program takes the first place, and its verdict skips saru's. The other
// director serves all clients meanwhile, and status names the cause.
func TestShareMovesWhenForeignTCProgramBypassesFilter(t *testing.T) {
	need.Long(t)
	need.Kernel(t, need.CountedClock)
	need.Linux(t, 6, 6) // That version brought TCX.
	s := sarulab.NewProbedCluster(t, sarulab.ProbedOptions{ShareKeys: "backend = 'bpf'"})
	accept, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SchedCLS, Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, 0), asm.Return()}})
	s.Must(err)
	defer accept.Close()
	var first link.Link
	attach := func() error {
		eth0, err := net.InterfaceByName("eth0")
		if err == nil {
			first, err = link.AttachTCX(link.TCXOptions{Program: accept, Interface: eth0.Index, Attach: ebpf.AttachTCXIngress, Anchor: link.Head()})
		}
		return err
	}
	bad, _ := s.StartAndAwaitProbes()
	checkRecovery(s, grayFault{
		inject: func(*sarulab.ProbedCluster, *sarulab.Node) {
			s.Must(sarulab.InNamespace(bad.NS, attach))
		},
		repair:     func(*sarulab.ProbedCluster, *sarulab.Node) { s.Must(first.Close()) },
		wantStatus: "another tool's tc program runs before saru's",
	}, bad)
}
