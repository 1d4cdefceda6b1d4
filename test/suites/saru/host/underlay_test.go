package host

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"saru/internal/saru/api"
	"saru/test/lib/cluster"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
	"saru/test/lib/testnet"
)

// A publishedPort has two directors whose service is a container's published port.
type publishedPort struct {
	*sarulab.KeptConnections
	mode string
	// datagramCount counts the datagrams that all containers have received.
	datagramCount atomic.Int64
}

func newPublishedPort(t *testing.T, mode, backend string) *publishedPort {
	l := &publishedPort{KeptConnections: sarulab.NewKeptConnections(t, 2, mode, fmt.Sprintf("backend = %q\nprobe_ports = [%s]", backend, sarulab.KeptPort)), mode: mode}
	if need.InGuest() {
		// Four times the lease of a guest would exceed the limit.
		l.EditConfig((4 * sarulab.Pace.Lease).String(), sarulab.Pace.Lease.String())
	}
	for _, n := range l.Nodes {
		container := l.NewNS()
		l.ServeInGo(container, n.Name)
		l.countDatagramsIn(container)
		l.LinkNamespaces(n.NS, container, "172.17.0", "fd00:17:")
		l.Script(n.NS, `nft 'add table inet docker; add chain inet docker ports { type nat hook prerouting priority -100; }
			add rule inet docker ports fib daddr type local meta l4proto { tcp, udp } th dport 8080 dnat ip to 172.17.0.2
			add rule inet docker ports fib daddr type local meta l4proto { tcp, udp } th dport 8080 dnat ip6 to fd00:17::2'`)
	}
	return l
}

func (l *publishedPort) countDatagramsIn(ns netns.NsHandle) {
	for _, network := range []string{"udp4", "udp6"} {
		c := l.ListenPacket(ns, network, ":"+sarulab.KeptPort)
		l.GoUntilCleanup(func() { c.Close() }, func() {
			for {
				if _, _, err := c.ReadFrom(make([]byte, 1)); err != nil {
					return
				}
				l.datagramCount.Add(1)
			}
		})
	}
}

// stackInterfaces gives each director a new eth0 of some kind, on top of the former eth0, which it
// renames to lower. A bond also gets port1.
func (l *publishedPort) stackInterfaces(kind, lower string) {
	for i, n := range l.Nodes {
		l.Script(n.NS, "ip addr flush eth0; ip link set eth0 down; ip link set eth0 name %s", lower)
		if kind == "vlan" {
			l.Script(n.NS, "ip link add eth0 link %s type vlan id 7", lower)
			l.Script(l.SwitchNS, "for port in %s %[1]sb; do bridge vlan add dev $port vid 7; done", n.Name)
		} else {
			l.Script(n.NS, "ip link add eth0 address 02:00:00:00:%02x:0%d type %s; ip link set %s master eth0", lower[0], i+2, kind, lower)
		}
		l.Script(n.NS, `ip link set %s up; ip link set eth0 up
			ip addr add 10.9.0.%d/24 dev eth0; ip addr add 2001:db8:9::%[2]d/64 dev eth0 nodad`, lower, i+2)
		if strings.HasPrefix(kind, "bond") {
			testnet.AddPort(l.T, testnet.Handle(l.T, l.SwitchNS), "br0", n.Name+"b", n.NS, "port1")
			l.RunIn(n.NS, "ip link set port1 master eth0")
		}
	}
	if kind == "vlan" {
		l.Script(l.SwitchNS, "ip link set br0 type bridge vlan_filtering 1; bridge vlan add dev host vid 7 pvid untagged")
	}
}

// newBridgedPort returns a lab whose directors have bridges with br_netfilter.
func newBridgedPort(t *testing.T, mode, backend string) *publishedPort {
	needBridgeNetfilter(t)
	if backend == "nfqueue" {
		need.NFQueue(t)
	}
	l := newPublishedPort(t, mode, backend)
	l.stackInterfaces("bridge", "port0")
	l.setBridgeNetfilter(1)
	return l
}

func needBridgeNetfilter(t *testing.T) {
	if _, err := os.Stat("/proc/sys/net/bridge"); err != nil {
		need.Modules(t, "br_netfilter")
	}
}

// saveUnderlayTables returns a file with n's tables for bridges. It checks that the file loads on
// top of those, and at a boot before any interface exists.
func (l *publishedPort) saveUnderlayTables(n *sarulab.Node) string {
	l.Helper()
	file := filepath.Join(l.Dir, "saved.nft")
	l.Script(n.NS, "nft list tables | grep underlay | while read table; do nft list $table; done >%s; unshare -n nft -f %[1]s; nft -c -f %[1]s", file)
	return file
}

func (l *publishedPort) checkNoProgramIsLeft(n *sarulab.Node) {
	l.Helper()
	if left := l.RunIn(n.NS, "tc qdisc show"); strings.Contains(left, "clsact") {
		l.Errorf("left in traffic control: %s", left)
	}
}

func (l *publishedPort) setBridgeNetfilter(value int) {
	for _, n := range l.Nodes {
		l.Script(n.NS, "sysctl -w net.bridge.bridge-nf-call-iptables=%d net.bridge.bridge-nf-call-ip6tables=%[1]d", value)
	}
}

func (l *publishedPort) startHealthy() {
	l.Helper()
	if l.mode == "single" {
		l.StartEach()
	} else {
		l.Start()
	}
	l.Nodes[0].Await(sarulab.IsHealthy, sarulab.AnswersClients)
}

// checkServedOnce checks that connections are divided as the mode says, and that each datagram
// arrives once. Half of the datagrams are fragmented.
func (l *publishedPort) checkServedOnce() {
	l.Helper()
	const count = 32
	directors := map[string]bool{}
	for _, c := range l.Open(count) {
		directors[c.Director] = true
		c.Close()
	}
	if (len(directors) == 1) != (l.mode == "single") {
		l.Fatalf("connections went to %v", directors)
	}
	l.checkDatagramsArriveOnce()
	for _, n := range l.Nodes {
		n.Await(sarulab.IsHealthy)
	}
}

func (l *publishedPort) checkDatagramsArriveOnce() {
	l.Helper()
	const count = 32
	l.datagramCount.Store(0)
	for i := range count {
		l.Must(sarulab.InNamespace(l.Client, func() error {
			c, err := net.Dial("udp", net.JoinHostPort([]string{sarulab.VIP4, sarulab.VIP6}[i%2], sarulab.KeptPort))
			if err != nil {
				return err
			}
			defer c.Close()
			_, err = c.Write(make([]byte, []int{100, 3000}[i/2%2]))
			return err
		}))
	}
	for end := time.Now().Add(3 * sarulab.AnswerTimeout); l.datagramCount.Load() < count && time.Now().Before(end); {
		time.Sleep(sarulab.Pace.PollInterval)
	}
	// Further copies get time to arrive.
	time.Sleep(sarulab.Pace.Lease)
	if got := l.datagramCount.Load(); got != count {
		l.Fatalf("%d datagrams arrived %d times", count, got)
	}
}

// br_netfilter is switched on while saru runs. Before that, the bridge works like a plain interface.
func TestPublishedPortIsServedOnceOnBridge(t *testing.T) {
	need.Kernel(t, need.Cluster)
	need.LongForm(t)
	need.BPF(t)
	for i, name := range []string{
		"flood-bpf", "forward-nftables", "flood-nftables", "flood-nfqueue", "forward-bpf", "forward-nfqueue",
		"single-nftables", "single-bpf", "single-nfqueue",
	} {
		t.Run(name, func(t *testing.T) {
			if i >= 2 {
				need.LongCase(t)
			}
			mode, backend, _ := strings.Cut(name, "-")
			l := newBridgedPort(t, mode, backend)
			d1 := l.Nodes[0]
			l.setBridgeNetfilter(0)
			guest := l.NewNS()
			testnet.AddPort(t, testnet.Handle(t, d1.NS), "eth0", "guest", guest, "eth0")
			testnet.LinkUp(t, testnet.Handle(t, guest), "eth0", "10.9.0.20/24", "2001:db8:9::20/64")
			l.startHealthy()
			l.checkServedOnce()

			l.setBridgeNetfilter(1)
			l.checkServedOnce()

			saved := l.saveUnderlayTables(d1)
			l.RunIn(d1.NS, "nft delete table bridge saru_underlay_1")
			testnet.Await(t, "the repair", func() bool { return d1.Sh("nft list table bridge saru_underlay_1") == nil })
			l.Client = guest
			l.checkServedOnce()
			l.Client = l.Host

			if mode == "flood" {
				l.checkStoppedHostTakesNothing(d1)
			} else {
				l.StopCleanly(d1)
			}
			l.checkNoProgramIsLeft(d1)

			// The host boots with the saved tables, and another program has the addresses.
			l.Nodes[1].Kill()
			l.Nodes[1].SetLink(false)
			l.Script(d1.NS, "nft -f %s; ip addr add %s dev eth0; ip addr add %s dev eth0 nodad", saved, sarulab.VIP4, sarulab.VIP6)
			l.RunIn(l.Client, "ip neigh flush all")
			l.Open(2)
		})
	}
}

// checkStoppedHostTakesNothing stops n, whose rule for the port names the virtual address, as after
// 'docker run -p ADDRESS:8080:8080'. Such a rule also matches when the host lacks the address.
func (l *publishedPort) checkStoppedHostTakesNothing(n *sarulab.Node) {
	l.Helper()
	l.Script(n.NS, "nft add rule inet docker ports ip daddr %s udp dport 8080 dnat ip to 172.17.0.2", sarulab.VIP4)
	n.Signal(syscall.SIGTERM)
	if code := n.Wait(); code != 0 {
		l.Errorf("exit status %d after SIGTERM", code)
	}
	l.Nodes[1].AwaitShare("has all buckets", func(s *api.ShareStatus) bool { return s.OpenBuckets == 256 })
	l.checkDatagramsArriveOnce()
	l.Script(n.NS, "nft list table bridge saru_underlay_1 | unshare -n nft -f -; nft delete table bridge saru_underlay_1")
	l.CheckKernelIsClean(n)
}

// No probe precedes the clients of a UDP service.
func TestFirstDatagramReachesContainerOnBridge(t *testing.T) {
	need.Long(t)
	l := newBridgedPort(t, "forward", "nftables")
	l.EditConfig("probe_ports = ["+sarulab.KeptPort+"]", "")
	l.Start()
	l.checkDatagramsArriveOnce()
	l.saveUnderlayTables(l.Nodes[0])
}

// A hypervisor starts its guests after saru. Its NAT rules do not concern the virtual addresses.
func TestGuestsPacketsStayTrackedOnBridge(t *testing.T) {
	need.Long(t)
	l := newBridgedPort(t, "flood", "nftables")
	for _, n := range l.Nodes {
		l.Script(n.NS, `nft 'insert rule inet docker ports accept
			add chain inet docker guests { type filter hook forward priority 0; }; add rule inet docker guests meta l4proto tcp ct state untracked drop'`)
		l.ServeInGo(n.NS, n.Name)
		l.countDatagramsIn(n.NS)
	}
	l.startHealthy()
	l.checkServedOnce()
	for _, n := range l.Nodes {
		l.Client = l.NewNS()
		testnet.AddPort(t, testnet.Handle(t, n.NS), "eth0", "guest", l.Client, "eth0")
	}
	testnet.LinkUp(t, testnet.Handle(t, l.Client), "eth0", "10.9.0.20/24", "2001:db8:9::20/64")
	l.checkServedOnce()
}

// Connection tracking reassembles datagrams at the bridge's port, even without NAT.
func TestHostsOwnServerIsServedOnceOnBridge(t *testing.T) {
	need.Long(t)
	need.BPF(t)
	for _, name := range []string{"forward-nftables", "forward-bpf", "flood-nftables", "flood-nfqueue", "single-bpf"} {
		t.Run(name, func(t *testing.T) {
			mode, backend, _ := strings.Cut(name, "-")
			l := newBridgedPort(t, mode, backend)
			for _, n := range l.Nodes {
				l.Script(n.NS, "nft 'flush ruleset; add table inet fw; add chain inet fw c; add rule inet fw c ct state new'")
				l.ServeInGo(n.NS, n.Name)
				l.countDatagramsIn(n.NS)
			}
			l.startHealthy()
			l.checkServedOnce()
			l.StopCleanly(l.Nodes[0])
		})
	}
}

func TestClientsAreServedOnceOnBond(t *testing.T) {
	need.Long(t)
	need.Kernel(t, need.CountedClock)
	need.LinkType(t, "bond")
	need.BPF(t)
	for _, c := range []struct {
		bond, above, mode, backend string
		// isAggregated makes the switch's two ports a bond too.
		isAggregated bool
		isCommon     bool
	}{
		{bond: "balance-alb", above: "vlan", mode: "flood", backend: "bpf", isCommon: true},
		{bond: "balance-alb", above: "bridge", mode: "forward", backend: "bpf"},
		{bond: "balance-alb", above: "vlan", mode: "forward", backend: "nftables"},
		{bond: "balance-alb", mode: "flood", backend: "nftables"},
		{bond: "balance-alb", mode: "single", backend: "nftables"},
		{bond: "balance-tlb", mode: "forward", backend: "bpf", isCommon: true},
		{bond: "active-backup fail_over_mac active", mode: "forward", backend: "bpf", isCommon: true},
		{bond: "active-backup", above: "bridge", mode: "flood", backend: "nftables"},
		{bond: "balance-xor", mode: "forward", backend: "nftables", isCommon: true},
		{bond: "balance-rr", mode: "forward", backend: "nftables", isAggregated: true},
		{bond: "802.3ad", mode: "flood", backend: "nftables", isAggregated: true, isCommon: true},
	} {
		t.Run(strings.Join(strings.Fields(c.bond+" "+c.above+" "+c.mode), "-"), func(t *testing.T) {
			if !c.isCommon {
				// The other cases have the common kinds of bond, and both that need a program of saru.
				need.VariationCase(t)
			}
			needBridgeNetfilter(t)
			l := newPublishedPort(t, c.mode, c.backend)
			d1 := l.Nodes[0]
			l.SetFlooding("on", l.Nodes...)
			l.Script(l.SwitchNS, "sysctl -w net.bridge.bridge-nf-call-iptables=0 net.bridge.bridge-nf-call-ip6tables=0")
			kind := "bond miimon 100 mode " + c.bond
			l.stackInterfaces(kind, "port0")
			if c.above != "" {
				l.stackInterfaces(c.above, "bond0")
			}
			if c.isAggregated {
				l.Script(l.SwitchNS, `for d in d1 d2; do ip link add lag$d up master br0 type %s
					for port in $d ${d}b; do ip link set $port down; ip link set $port master lag$d; done; done`, kind)
			}
			l.startHealthy()
			l.checkServedOnce()
			l.saveUnderlayTables(d1)

			// The active ports fail and return.
			for _, isUp := range []bool{false, true} {
				for _, n := range l.Nodes {
					n.SetLink(isUp)
				}
				time.Sleep(time.Second)
			}
			for _, n := range l.Nodes {
				n.Await(sarulab.IsHealthy, sarulab.AnswersClients)
			}
			if c.mode != "single" {
				l.AwaitBuckets("both serve", l.IsEvenlyShared)
			}
			l.checkServedOnce()
			l.RunIn(l.Client, "ip neigh flush all")
			l.Open(8)
			d1.Signal(syscall.SIGTERM)
			d1.Wait()
			l.checkNoProgramIsLeft(d1)
		})
	}
}

// A bond in mode balance-alb would put its ports' MACs into the answers, which the peer takes for a conflict.
func TestNextHopsHaveMACOfBond(t *testing.T) {
	need.Variation(t)
	need.Long(t)
	need.Kernel(t, need.CountedClock)
	need.LinkType(t, "bond")
	need.BPF(t)
	l := newPublishedPort(t, "spread", "auto")
	l.stackInterfaces("bond miimon 100 mode balance-alb", "port0")
	var hops []string
	for _, added := range [][]string{{"10.9.0.201", "10.9.0.202"}, {"10.9.0.203", "10.9.0.204"}} {
		isRunning := len(hops) > 0
		hops = append(hops, added...)
		for _, n := range l.Nodes {
			n.SetKeys("share.next_hops = " + cluster.List(hops))
			if isRunning {
				n.Signal(syscall.SIGHUP)
				n.AwaitLogText("share.next_hops: added " + added[1])
			}
		}
		if !isRunning {
			l.StartHealthy()
		}
		// The bond chooses the port by the asker's address.
		for host := 30; host < 34; host++ {
			l.Script(l.Client, "ip -4 address flush eth0; ip address add 10.9.0.%d/24 dev eth0", host)
			for _, hop := range added {
				l.RunIn(l.Client, "ping -c 1 -w 30 "+hop)
				entry := l.RunIn(l.Client, "ip neigh show "+hop)
				if !slices.ContainsFunc(l.Nodes, func(n *sarulab.Node) bool { return strings.Contains(entry, n.MACOf("eth0")) }) {
					t.Fatalf("host %d has a port's MAC: %s", host, entry)
				}
			}
		}
	}
}

// The switch delivers flooded frames twice, as to a bond whose ports it does not aggregate.
func TestFloodingThatDuplicatesIsReported(t *testing.T) {
	need.Long(t)
	l := newPublishedPort(t, "flood", "nftables")
	l.startHealthy()
	l.Script(l.SwitchNS, `nft 'add table netdev twice; add chain netdev twice c { type filter hook ingress devices = { d1, host } priority 0; }
		add rule netdev twice c ether daddr & ff:ff:ff:00:00:00 == 02:00:5e:00:00:00 dup to d2'`)
	for _, n := range l.Nodes {
		n.Await(func(st *api.Status) bool { return !sarulab.IsHealthy(st) })
	}
}
