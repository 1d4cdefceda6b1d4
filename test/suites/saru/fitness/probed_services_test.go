package fitness

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"saru/internal/saru/verdict"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// awaitMoreProbes waits until the directors together have had count more outcomes of probes.
func awaitMoreProbes(l *sarulab.Lab, count uint64) {
	l.Helper()
	total := func() (sum uint64) {
		for _, n := range l.Nodes {
			st, err := n.Status()
			l.Must(err)
			for _, c := range st.ProbeCountByOutcome {
				sum += c
			}
		}
		return sum
	}
	want := total() + count
	l.Eventually("more probes are sent", func() string {
		if got := total(); got < want {
			return fmt.Sprintf("%d are missing", want-got)
		}
		return ""
	})
}

// checkNobodyWasBlamed checks that no director has given its share away, or was said to fail.
func checkNobodyWasBlamed(l *sarulab.Lab) {
	l.Helper()
	for _, n := range l.Nodes {
		log, err := os.ReadFile(n.Conf + ".log")
		l.Must(err)
		for line := range strings.Lines(string(log)) {
			if strings.Contains(line, "gives its share to other directors") || strings.Contains(line, "clients get nothing through a director") {
				l.Errorf("%s logged: %s", n.Name, line)
			}
		}
	}
}

// Half of the addresses have no server on any director, which probe_ports does not ask for. When a port
// dies at all addresses, clients do fail.
func TestAddressesWithoutProbedPortAreHealthy(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, mode := range []string{"single", "flood"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			l := sarulab.New(t, 2, "")
			l.EditConfig("[share]", fmt.Sprintf("[share]\nmode = %q\nprobe_ports = [80, 443]", mode))
			l.EditConfig(`"10.9.0.100"`, `"10.9.0.100", "10.9.0.101", "2001:db8:9::100"`)
			for i, n := range l.Nodes {
				l.RunIn(n.NS, fmt.Sprintf("ip addr add 2001:db8:9::%d/64 dev eth0 nodad", i+2))
				l.RunIn(n.NS, "sysctl -qw net.ipv4.ip_nonlocal_bind=1")
				l.ServeHTTP(n.NS, "10.9.0.101:80", n.Name)
				l.ServeHTTP(n.NS, "10.9.0.100:443", n.Name)
			}
			l.StartEach()
			l.Nodes[0].Await(sarulab.IsHealthy, sarulab.AnswersClients)
			l.Nodes[1].Await(sarulab.IsHealthy)
			defer checkNobodyWasBlamed(l)
			l.CheckVerdictStays(sarulab.ProbeVerdictTime, verdict.Healthy)
			for _, n := range l.Nodes {
				n.BlockVIP("tcp dport 443")
			}
			for _, n := range l.Nodes {
				n.AwaitExit("health", 2, "connections to 10.9.0.100:443 are not accepted")
			}
		})
	}
}

// The directors have different default routers. One of them sends no packets back to the LAN,
// from the start or later on. That concerns no client.
func TestRouterOfProbingDirectorCountsAgainstNobody(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for name, forwardsAtFirst := range map[string]int{"from the start": 0, "later": 1} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := sarulab.NewProbedCluster(t, sarulab.ProbedOptions{})
			other := s.NewNS()
			s.Plug(other, "br0", "router", "10.9.0.252")
			s.RunIn(s.NeighbourNS, "sysctl -qw net.ipv4.ip_forward=1")
			s.RunIn(other, fmt.Sprint("sysctl -qw net.ipv4.ip_forward=", forwardsAtFirst))
			s.RunIn(s.Nodes[0].NS, "ip route add default via 10.9.0.1")
			s.RunIn(s.Nodes[1].NS, "ip route add default via 10.9.0.252")
			s.StartAndAwaitProbes()
			for _, n := range s.Nodes[:1+forwardsAtFirst] {
				n.AwaitLogText("the router passes probes on")
			}
			s.RunIn(other, "sysctl -qw net.ipv4.ip_forward=0")
			awaitMoreProbes(s.Lab, 50)
			checkNobodyWasBlamed(s.Lab)
			for _, n := range s.Nodes {
				n.AwaitExit("health", 0, "")
			}
		})
	}
}

// The virtual address belongs to eth0's network, and share.interface names eth1.
func TestVIPInNetworkOfAnotherInterfaceIsReported(t *testing.T) {
	t.Parallel()
	s := sarulab.NewProbedCluster(t, sarulab.ProbedOptions{ClusterNetwork: true})
	s.EditConfig(`interface = "eth0"`, `interface = "eth1"`)
	s.StartEach()
	for _, n := range s.Nodes {
		n.AwaitExit("health", 2, "10.9.0.100 is in the network of eth0")
	}
}

// readServerCounts returns the active and inactive connections of the last real server in a
// director's IPVS.
func readServerCounts(s *sarulab.ProbedCluster, n *sarulab.Node) (active, inactive int) {
	s.Helper()
	table := strings.Fields(s.RunIn(n.NS, "ipvsadm -Ln"))
	active, err := strconv.Atoi(table[len(table)-2])
	s.Must(err)
	inactive, err = strconv.Atoi(table[len(table)-1])
	s.Must(err)
	return active, inactive
}

// Probes do not count as a real server's active connections, by which lc and wlc choose. They
// leave the server altogether once it gets an upper threshold.
func TestProbesTakeNoPlacesAtRealServer(t *testing.T) {
	need.IPVS(t, need.Cluster)
	need.Long(t)
	s := sarulab.NewProbedCluster(t, sarulab.ProbedOptions{Method: "-g"})
	s.Start()
	awaitMoreProbes(s.Lab, 20)
	for _, n := range s.Nodes {
		// One probe may be under way, and one may have been answered late.
		if active, inactive := readServerCounts(s, n); active > 2 || active+inactive == 0 {
			t.Errorf("probes hold %d active and %d inactive entries on %s", active, inactive, n.Name)
		}
		s.RunIn(n.NS, "ipvsadm -e -t 10.9.0.100:80 -r 10.9.0.21:80 -g -x 5")
	}
	// If IPVS has missed a probe's last reset, the entry stays for two minutes.
	s.EventuallyWithin(150*time.Second, "probes hold no entries", func() string {
		for _, n := range s.Nodes {
			if active, inactive := readServerCounts(s, n); active+inactive > 0 {
				return fmt.Sprintf("%d active and %d inactive on %s", active, inactive, n.Name)
			}
		}
		return ""
	})
	checkNobodyWasBlamed(s.Lab)
}

// Scheduler sh sends one of two directors to a dead real server, through either director.
func TestSourceHashingToDeadServerBlamesNeitherOfTwo(t *testing.T) {
	need.IPVS(t, need.Cluster)
	need.Long(t)
	s := sarulab.NewProbedCluster(t, sarulab.ProbedOptions{Method: "-g"})
	for _, n := range s.Nodes {
		s.RunIn(n.NS, "ipvsadm -E -s sh -t 10.9.0.100:80")
		// No machine has this address.
		s.RunIn(n.NS, "ipvsadm -a -t 10.9.0.100:80 -r 10.9.0.22:80 -g")
	}
	s.Start()
	defer checkNobodyWasBlamed(s.Lab)
	for range 8 {
		awaitMoreProbes(s.Lab, 20)
	}
}

// A switch that has never flooded is the first cause that health names, and the servers are not
// suspected.
func TestHealthBeginsWithSwitchThatDoesNotFlood(t *testing.T) {
	need.Long(t)
	t.Parallel()
	s := sarulab.NewProbedCluster(t, sarulab.ProbedOptions{ShareKeys: sarulab.FloodModeKey})
	s.DropAtSwitch("egress", "ether daddr 02:00:5e:00:01:01", s.Nodes...)
	s.StartEach()
	for _, n := range s.Nodes {
		n.AwaitExit("health", 2, "probably the switch does not flood")
		if out, _ := n.Saru("health"); strings.Contains(out, "server") {
			t.Errorf("health suspects the servers: %s", out)
		}
	}
}

// The standby's probes through a router that is gone say nothing about the owner. The outages
// begin at different moments between the regular requests to the router.
func TestOutageOfRouterCountsAgainstNobody(t *testing.T) {
	need.Long(t)
	t.Parallel()
	// A probe's timeout follows the lease. 3.4 s is that of a converted pair.
	for _, lease := range []string{"300ms", "2s", "3.4s"} {
		t.Run(lease, func(t *testing.T) {
			t.Parallel()
			checkOutagesOfRouter(t, lease)
		})
	}
}

func checkOutagesOfRouter(t *testing.T, lease string) {
	s := sarulab.NewProbedCluster(t, sarulab.ProbedOptions{ShareKeys: "mode = 'single'\nprefer = ['d1']"})
	s.EditConfig(fmt.Sprintf("lease = %q", sarulab.Pace.Lease), fmt.Sprintf("lease = %q", lease))
	router := s.NewNS()
	s.Plug(router, "br0", "router", "10.9.0.252")
	s.RunIn(router, "sysctl -qw net.ipv4.ip_forward=1")
	for _, n := range s.Nodes {
		s.RunIn(n.NS, "ip route add default via 10.9.0.252")
	}
	s.StartEach()
	s.Nodes[1].AwaitLogText("the router passes probes on")
	for i := range 3 {
		time.Sleep(7*time.Second + time.Duration(i)*time.Second)
		s.RunIn(s.SwitchNS, "ip link set router nomaster")
		time.Sleep(6 * time.Second)
		s.RunIn(s.SwitchNS, "ip link set router master br0")
	}
	checkNobodyWasBlamed(s.Lab)
}
