package main

import (
	"fmt"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"saru/test/need"
)

const farVIP4, farVIP6 = "10.9.6.1", "2001:db8:6::1"

// A routerLab has two directors that route between two LANs. Each LAN has a host whose gateway
// is the virtual address there.
type routerLab struct {
	*lab
	near, far netns.NsHandle
}

// newRouterLab builds a routerLab with additional keys in [share]. d1 is preferred.
func newRouterLab(t *testing.T, keys string) *routerLab {
	l := &routerLab{lab: newLab(t, 2, "")}
	l.editConfig(`["`+vip4+`"]`, fmt.Sprintf("['%s/24', '%s/24 dev eth1', '%s/64 dev eth1']\nmode = 'single'\nlocal = 'owner'\nprefer = ['d1', 'd2']\n%s", vip4, farVIP4, farVIP6, keys))
	l.addBridge("br1")
	for _, n := range l.nodes {
		l.plugFarSide(n)
		l.must(n.sh("echo 1 >/proc/sys/net/ipv4/ip_forward"))
	}
	l.near, l.far = l.newNS(), l.newNS()
	l.plug(l.near, "br0", "near", "10.9.0.9")
	l.plugInside(l.far, "eth0", "far", "10.9.6.9")
	l.run(l.far, "ip addr add 2001:db8:6::9/64 dev eth0 nodad")
	l.run(l.near, "ip route add default via "+vip4)
	l.run(l.far, "ip route add default via "+farVIP4)
	t.Cleanup(l.startNameServers("tcp4", ":80").close)
	t.Cleanup(l.startNameServers("tcp6", "[::]:80").close)
	return l
}

func (l *routerLab) plugFarSide(n *node) {
	host := n.addr[len("10.9.0."):]
	l.plugInside(n.ns, "eth1", n.name+"-far", "10.9.6."+host)
	l.run(n.ns, "ip addr add 2001:db8:6::"+host+"/64 dev eth1 nodad")
}

// awaitAnswer waits until n answers a host at a virtual address.
func (l *routerLab) awaitAnswer(host netns.NsHandle, vip string, n *node) {
	l.Helper()
	l.eventually(n.name+" answers at "+vip, func() string {
		var name string
		err := inNamespace(host, func() (err error) {
			name, err = fetchName("tcp", "", net.JoinHostPort(vip, "80"))
			return err
		})
		if name != n.name {
			return fmt.Sprintf("the answer is %q, %v", name, err)
		}
		return ""
	})
}

// checkOwner waits until n answers both hosts at all addresses, and routes between them.
func (l *routerLab) checkOwner(n *node) {
	l.Helper()
	n.await(isServedBy(n.name))
	for _, vip := range []string{vip4, farVIP4} {
		l.awaitAnswer(l.near, vip, n)
		l.awaitAnswer(l.far, vip, n)
	}
	l.awaitAnswer(l.far, farVIP6, n)
	l.awaitNeighbourMAC(l.near, vip4, n.macOf("eth0"))
	l.awaitNeighbourMAC(l.far, farVIP4, n.macOf("eth1"))
	l.awaitNeighbourMAC(l.far, farVIP6, n.macOf("eth1"))
	// Nothing listens on the far host, so its refusal shows that both directions are routed.
	if err := dialFrom(l.near, "10.9.6.9"); err == nil || !strings.Contains(err.Error(), "refused") {
		l.Errorf("a connection through %s: %v, want a refusal by the far host", n.name, err)
	}
}

func dialFrom(host netns.NsHandle, addr string) error {
	return dialFromWithin(host, addr, pace.timeout/4)
}

func dialFromWithin(host netns.NsHandle, addr string, timeout time.Duration) error {
	return inNamespace(host, func() error {
		c, err := net.DialTimeout("tcp", net.JoinHostPort(addr, "80"), timeout)
		if err != nil {
			return err
		}
		return c.Close()
	})
}

// awaitFarSideFenced waits until n ignores a far host that still sends to its MAC.
func (l *routerLab) awaitFarSideFenced(n *node) {
	l.Helper()
	for _, gateway := range []string{farVIP4, farVIP6} {
		l.run(l.far, "ip neigh replace "+gateway+" nud permanent dev eth0 lladdr "+n.macOf("eth1"))
	}
	for _, vip := range []string{vip4, farVIP4, farVIP6} {
		l.eventually(n.name+" is fenced", func() string {
			if err := dialFromWithin(l.far, vip, pace.lease); !os.IsTimeout(err) {
				return fmt.Sprintf("it answers for %s: %v", vip, err)
			}
			return ""
		})
	}
	for _, gateway := range []string{farVIP4, farVIP6} {
		l.run(l.far, "ip neigh change "+gateway+" nud stale dev eth0")
	}
}

// checkNoConflicts waits until a claim would have been listed, and checks that none was.
func (l *routerLab) checkNoConflicts() {
	l.Helper()
	time.Sleep(2500 * time.Millisecond)
	for _, n := range l.nodes {
		if st, err := n.status(); err != nil || st.AddressConflictCount > 0 {
			l.Errorf("%s reports the conflicts %v: %v", n.name, st.AddressConflicts, err)
		}
	}
}

func TestShareOnSeveralInterfacesHasOneLease(t *testing.T) {
	t.Parallel()
	for _, backend := range []string{"nftables", "bpf", "nfqueue"} {
		t.Run(backend, func(t *testing.T) {
			t.Parallel()
			if backend != "nftables" {
				need.LongCase(t)
			}
			l := newRouterLab(t, fmt.Sprintf("backend = %q", backend))
			d1, d2 := l.nodes[0], l.nodes[1]
			l.startEach()
			d2.await(isServedBy("d1"), hasStandby("d2"))
			d2.awaitStatusText("10.9.0.100 on eth0; 10.9.6.1, 2001:db8:6::1 on eth1; mode single")
			l.checkOwner(d1)

			l.run(l.switchNS, "ip link set d1-far down")
			l.checkOwner(d2)
			d2.awaitStatusText("interface eth1 is without a carrier")
			l.run(l.switchNS, "ip link set d1-far up")
			l.checkOwner(d1)
			l.checkNoConflicts()

			// A stopped daemon keeps its addresses, and cannot repair the relabeler.
			d1.signal(syscall.SIGSTOP)
			l.awaitFarSideFenced(d1)
			l.run(d1.ns, "tc qdisc del dev eth1 clsact")
			l.awaitFarSideFenced(d1)
			d1.signal(syscall.SIGCONT)
			d2.await(isServedBy("d1"), hasStandby("d2"))
			l.checkOwner(d1)
			l.stopCleanly(d1)
			l.checkNothingOn(d1, "eth1")
		})
	}
}

func (l *routerLab) checkNothingOn(n *node, device string) {
	l.Helper()
	if out := l.run(n.ns, "tc filter show dev "+device+" ingress") + l.run(n.ns, "ip addr"); strings.Contains(out, "saru_") || strings.Contains(out, farVIP4+"/") {
		l.Errorf("left on %s:\n%s", n.name, out)
	}
}

func TestFurtherInterfaceIsAwaitedRecreatedAndTidied(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := newRouterLab(t, "")
	d1, d2 := l.nodes[0], l.nodes[1]
	l.run(d1.ns, "ip link del eth1")
	l.startEach()
	d1.awaitStatusText(`share.addresses: dev = "eth1"`)
	l.checkOwner(d2)
	l.plugFarSide(d1)
	l.checkOwner(d1)

	l.run(d1.ns, "ip link del eth1")
	l.checkOwner(d2)
	l.plugFarSide(d1)
	l.checkOwner(d1)
	l.checkNoConflicts()

	// As in a sync group of keepalived, nobody has any address while all lack one link.
	l.run(d2.ns, "ip link set eth1 down")
	l.run(l.switchNS, "ip link set d1-far down")
	d1.await(directorsServe(0, 2))
	l.run(l.switchNS, "ip link set d1-far up")
	l.checkOwner(d1)

	l.stopCleanly(d2)
	d1.kill()
	d1.editOwnConfig(", '10.9.6.1/24 dev eth1', '2001:db8:6::1/64 dev eth1'", "")
	d1.start()
	d1.await(isServedBy("d1"))
	l.checkNothingOn(d1, "eth1")
}

func TestForeignHostOnFurtherInterfaceIsAConflict(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := newRouterLab(t, "")
	l.startEach()
	l.checkOwner(l.nodes[0])
	l.run(l.far, "ip addr add "+farVIP4+"/24 dev eth0")
	l.nodes[1].awaitExit("health", 1, strings.Fields(l.run(l.far, "ip -br link show dev eth0"))[2])
}

// Heartbeats travel on eth0, which has no address of the share. eth1 has none of its own.
func TestAllAddressesOnAFurtherInterface(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := newRouterLab(t, "probe_ports = [80]")
	l.editConfig("'10.9.0.100/24', ", "")
	for _, n := range l.nodes {
		l.run(n.ns, "ip addr flush dev eth1 scope global")
	}
	d1, d2 := l.nodes[0], l.nodes[1]
	l.startEach()
	l.awaitAnswer(l.far, farVIP4, d1)
	l.awaitAnswer(l.far, farVIP6, d1)
	d1.await(isHealthy, isServedBy("d1"), hasStandby("d2"))
	l.checkStaysHealthy(17 * time.Second)
	d1.kill()
	l.awaitAnswer(l.far, farVIP4, d2)
}

func TestAddressOnTheWrongFurtherInterfaceIsReported(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := newRouterLab(t, "")
	l.editConfig("'10.9.0.100/24'", "'10.9.0.100/24 dev eth1'")
	l.nodes[0].checkOutput("check", 0, "WARNING +10.9.0.100 is in the network 10.9.0.0/24 of eth0")
	l.startEach()
	l.nodes[0].awaitExit("health", 1, "10.9.0.100 is in the network of eth0, but share.addresses has it on eth1")
	l.editConfig("'10.9.0.100/24 dev eth1', '10.9.6.1/24 dev eth1', '2001:db8:6::1/64 dev eth1'", "'10.9.0.100/24'")
	for _, n := range l.nodes {
		n.signal(syscall.SIGHUP)
	}
	l.awaitAnswer(l.near, vip4, l.nodes[0])
	l.nodes[0].awaitExit("health", 0, "")
}

// The filter on eth0 also sees the frames of the interfaces that are stacked on it.
func TestFurtherInterfaceStackedOnTheFirst(t *testing.T) {
	need.Long(t)
	need.Kernel(t, need.CountedClock) // Not every machine's kernel has VLAN interfaces.
	for _, kind := range []string{"vlan id 6", "macvlan"} {
		for _, backend := range []string{"nftables", "bpf"} {
			t.Run(kind+" "+backend, func(t *testing.T) {
				if emulated && (kind == "macvlan" || backend != "bpf") {
					// The native run has macvlan with both backends, so one VLAN is enough for a guest.
					need.VariationCase(t)
				}
				need.LinkType(t, strings.Fields(kind)[0])
				if !emulated {
					t.Parallel()
				}
				l := newRouterLab(t, fmt.Sprintf("backend = %q", backend))
				d1, d2 := l.nodes[0], l.nodes[1]
				stack := func(ns netns.NsHandle, addr string) {
					l.run(ns, "ip link add eth1 link eth0 up type "+kind)
					l.run(ns, "ip addr add "+addr+"/24 dev eth1")
				}
				for i, n := range l.nodes {
					l.run(n.ns, "ip link del eth1")
					stack(n.ns, fmt.Sprint("10.9.6.", i+2))
				}
				stack(l.near, "10.9.6.8")
				l.startEach()
				d2.await(isServedBy("d1"), hasStandby("d2"))
				l.awaitAnswer(l.near, farVIP4, d1)
				l.drain(d1)
				l.awaitAnswer(l.near, farVIP4, d2)
				l.checkNoConflicts()
				l.checkNoLANFaults()
			})
		}
	}
}

// One further interface is that of the real servers, and another is a third LAN.
func TestSeveralInterfacesUnderNAT(t *testing.T) {
	need.IPVS(t, need.Cluster)
	need.Long(t)
	// TestShareOnSeveralInterfacesHasOneLease shows such a share without NAT.
	need.Variation(t)
	site := natSites["IPv4"]
	l, client, servers := site.build(t, 2)
	l.editConfig(`["10.9.0.100"]`, `['10.9.5.1/24 dev eth1', '10.9.7.1/24 dev eth2', '10.9.0.100/24']
mode = 'single'
local = 'owner'
prefer = ['d1', 'd2']`)
	l.addBridge("br2")
	third := l.newNS()
	l.plug(third, "br2", "third", "10.9.7.9")
	l.run(third, "ip route add default via 10.9.7.1")
	for _, n := range l.nodes {
		l.plugInside(n.ns, "eth2", n.name+"-third", "10.9.7."+n.addr[len("10.9.0."):])
		l.run(l.switchNS, "ip link set "+n.name+"-third master br2")
	}
	checkOwner := func(n *node) {
		t.Helper()
		n.await(isServedBy(n.name))
		for _, host := range []netns.NsHandle{client, third} {
			l.eventually("a real server answers", func() string {
				if err := inNamespace(host, func() error { _, err := fetchName("tcp4", "", vip4+":80"); return err }); err != nil {
					return err.Error()
				}
				return ""
			})
		}
		if out := l.run(servers[0], "curl -s -m 20 http://10.9.0.1:443/"); !strings.HasPrefix(out, "outside to "+vip4+":") {
			t.Errorf("a real server asked outside and got %q", out)
		}
		if err := dialFrom(servers[0], "10.9.5.1"); err == nil || !strings.Contains(err.Error(), "refused") {
			t.Errorf("a real server called the address on its own LAN: %v, want a refusal by the owner", err)
		}
	}
	d1, d2 := l.nodes[0], l.nodes[1]
	l.startEach()
	d2.await(isServedBy("d1"), hasStandby("d2"))
	checkOwner(d1)
	l.run(l.switchNS, "ip link set d1-third down")
	checkOwner(d2)
	(&routerLab{lab: l}).checkNoConflicts()
}

// checkStaysHealthy checks that no director reports a problem for a while, once all are healthy.
func (l *lab) checkStaysHealthy(d time.Duration) {
	l.Helper()
	for _, n := range l.nodes {
		n.awaitExit("health", 0, "")
	}
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Second) {
		for _, n := range l.nodes {
			st, err := n.status()
			l.must(err)
			if len(st.Verdict.Problems) > 0 {
				l.Fatalf("%s reports %+v", n.name, st.Verdict.Problems)
			}
		}
	}
}

func TestSharesWithInterfacesInCommonMoveApart(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := newRouterLab(t, "probe_ports = [80]")
	l.editConfig("[share]", "[[share]]")
	l.editConfig("[timing]", `[[share]]
id = 2
mode = "single"
local = "owner"
target = "local"
interface = "eth1"
probe_ports = [80]
addresses = ["10.9.6.101/24", "10.9.0.101/24 dev eth0"]
prefer = ["d2", "d1"]
[timing]`)
	d1, d2 := l.nodes[0], l.nodes[1]
	l.startEach()
	checkSecondOwner := func(n *node) {
		t.Helper()
		l.awaitAnswer(l.near, "10.9.0.101", n)
		l.awaitAnswer(l.far, "10.9.6.101", n)
	}
	l.checkOwner(d1)
	checkSecondOwner(d2)
	d1.await(isHealthy, isServedBy("d1"), hasStandby("d2"), answersClients)
	l.checkStaysHealthy(17 * time.Second)
	l.run(l.switchNS, "ip link set d2-far down")
	checkSecondOwner(d1)
	l.checkOwner(d1)
	l.checkNoConflicts()
}
