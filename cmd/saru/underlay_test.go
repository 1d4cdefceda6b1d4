package main

import (
	"fmt"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"saru/internal/saru/api"
	"saru/test/need"
	"saru/test/testnet"
)

// An underlayLab has two directors whose service is a container's published port.
type underlayLab struct {
	*keepLab
	mode string
	// datagramCount counts the datagrams that all containers have received.
	datagramCount atomic.Int64
}

func newUnderlayLab(t *testing.T, mode, backend string) *underlayLab {
	l := &underlayLab{keepLab: newKeepLab(t, 2, mode, fmt.Sprintf("backend = %q\nprobe_ports = [%s]", backend, keptPort)), mode: mode}
	if need.InGuest() {
		// Four times the lease of a guest would exceed the limit.
		l.editConfig((4 * pace.lease).String(), pace.lease.String())
	}
	for _, n := range l.nodes {
		container := l.newNS()
		l.serveInGo(container, n.name)
		l.countDatagramsIn(container)
		l.linkNamespaces(n.ns, container, "172.17.0", "fd00:17:")
		l.script(n.ns, `nft 'add table inet docker; add chain inet docker ports { type nat hook prerouting priority -100; }
			add rule inet docker ports fib daddr type local meta l4proto { tcp, udp } th dport 8080 dnat ip to 172.17.0.2
			add rule inet docker ports fib daddr type local meta l4proto { tcp, udp } th dport 8080 dnat ip6 to fd00:17::2'`)
	}
	return l
}

func (l *underlayLab) countDatagramsIn(ns netns.NsHandle) {
	for _, network := range []string{"udp4", "udp6"} {
		var c net.PacketConn
		l.must(inNamespace(ns, func() (err error) {
			c, err = net.ListenPacket(network, ":"+keptPort)
			return err
		}))
		l.goUntilCleanup(func() { c.Close() }, func() {
			for {
				if _, _, err := c.ReadFrom(make([]byte, 1)); err != nil {
					return
				}
				l.datagramCount.Add(1)
			}
		})
	}
}

// stackInterfaces makes each director's eth0 a bridge or a bond, with the former eth0 as its port0.
// A bond also gets port1.
func (l *underlayLab) stackInterfaces(kind string) {
	for i, n := range l.nodes {
		l.script(n.ns, `ip addr flush eth0; ip link set eth0 down; ip link set eth0 name port0
			ip link add eth0 address 02:00:00:00:09:0%d type %s; ip link set port0 master eth0; ip link set port0 up; ip link set eth0 up
			ip addr add 10.9.0.%[1]d/24 dev eth0; ip addr add 2001:db8:9::%[1]d/64 dev eth0 nodad`, i+2, kind)
		if kind != "bridge" {
			testnet.AddPort(l.T, testnet.Handle(l.T, l.switchNS), "br0", n.name+"b", n.ns, "port1")
			l.run(n.ns, "ip link set port1 master eth0")
		}
	}
}

func (l *underlayLab) setBridgeNetfilter(value int) {
	for _, n := range l.nodes {
		l.script(n.ns, "sysctl -w net.bridge.bridge-nf-call-iptables=%d net.bridge.bridge-nf-call-ip6tables=%[1]d", value)
	}
}

func (l *underlayLab) startHealthy() {
	l.Helper()
	if l.mode == "single" {
		l.startEach()
	} else {
		l.start()
	}
	l.nodes[0].await(isHealthy, answersClients)
}

// checkServedOnce checks that connections are divided as the mode says, and that each datagram
// arrives once. Half of the datagrams are fragmented.
func (l *underlayLab) checkServedOnce() {
	l.Helper()
	const count = 32
	directors := map[string]bool{}
	for _, c := range l.open(count) {
		directors[c.director] = true
		c.Close()
	}
	if (len(directors) == 1) != (l.mode == "single") {
		l.Fatalf("connections went to %v", directors)
	}
	l.datagramCount.Store(0)
	for i := range count {
		l.must(inNamespace(l.client, func() error {
			c, err := net.Dial("udp", net.JoinHostPort([]string{vip4, vip6}[i%2], keptPort))
			if err != nil {
				return err
			}
			defer c.Close()
			_, err = c.Write(make([]byte, []int{100, 3000}[i/2%2]))
			return err
		}))
	}
	for end := time.Now().Add(3 * answerTimeout); l.datagramCount.Load() < count && time.Now().Before(end); {
		time.Sleep(pace.pollInterval)
	}
	// Further copies get time to arrive.
	time.Sleep(pace.lease)
	if got := l.datagramCount.Load(); got != count {
		l.Fatalf("%d datagrams arrived %d times", count, got)
	}
	for _, n := range l.nodes {
		n.await(isHealthy)
	}
}

// br_netfilter is switched on while saru runs. Before that, the bridge works like a plain interface.
func TestPublishedPortIsServedOnceOnBridge(t *testing.T) {
	need.Kernel(t, need.Cluster)
	need.LongForm(t)
	need.BPF(t)
	if _, err := os.Stat("/proc/sys/net/bridge"); err != nil {
		need.Modules(t, "br_netfilter")
	}
	for i, name := range []string{
		"flood-bpf", "forward-nftables", "flood-nftables", "flood-nfqueue", "forward-bpf", "forward-nfqueue",
		"auto-nftables", "auto-bpf", "single-nftables", "single-bpf", "single-nfqueue",
	} {
		t.Run(name, func(t *testing.T) {
			if i >= 2 {
				need.LongCase(t)
			}
			mode, backend, _ := strings.Cut(name, "-")
			if backend == "nfqueue" {
				need.NFQueue(t)
			}
			l := newUnderlayLab(t, mode, backend)
			d1 := l.nodes[0]
			l.stackInterfaces("bridge")
			l.setBridgeNetfilter(0)
			guest := l.newNS()
			testnet.AddPort(t, testnet.Handle(t, d1.ns), "eth0", "guest", guest, "eth0")
			testnet.LinkUp(t, testnet.Handle(t, guest), "eth0", "10.9.0.20/24", "2001:db8:9::20/64")
			l.startHealthy()
			if mode == "auto" {
				d1.await(usesMode("flood"))
			}
			l.checkServedOnce()

			l.setBridgeNetfilter(1)
			l.checkServedOnce()
			if mode == "auto" {
				d1.await(usesMode("forward"))
			}

			// The listing must load, as that of a saved ruleset.
			l.script(d1.ns, "for family in inet bridge; do nft list table $family saru_underlay_1; done | unshare -n nft -f -")
			l.run(d1.ns, "nft delete table bridge saru_underlay_1")
			testnet.Await(t, "the repair", func() bool { return d1.sh("nft list table bridge saru_underlay_1") == nil })
			l.client = guest
			l.checkServedOnce()

			l.stopCleanly(d1)
			l.checkKernelIsClean(d1)
			if left := l.run(d1.ns, "tc qdisc show dev eth0"); strings.Contains(left, "clsact") {
				t.Errorf("left on the bridge: %s", left)
			}
		})
	}
}

func TestClientsAreServedOnceOnBond(t *testing.T) {
	need.Long(t)
	need.Kernel(t, need.Cluster)
	need.LinkType(t, "bond")
	for _, c := range []struct{ bond, mode string }{
		{"balance-alb", "flood"},
		{"balance-alb", "forward"},
		{"balance-alb", "single"},
		{"balance-tlb", "forward"},
		{"active-backup", "flood"},
	} {
		t.Run(c.bond+"-"+c.mode, func(t *testing.T) {
			l := newUnderlayLab(t, c.mode, "nftables")
			l.stackInterfaces("bond miimon 100 mode " + c.bond)
			l.setFlooding("on", l.nodes...)
			l.startHealthy()
			l.checkServedOnce()
			for _, n := range l.nodes {
				l.run(n.ns, "ip link set eth0 type bond active_slave port1")
			}
			l.run(l.client, "ip neigh flush all")
			l.checkServedOnce()
			l.script(l.nodes[0].ns, "nft list tables | grep underlay | while read table; do nft list $table; done | sed s/saru_/copy_/ | nft -c -f -")
		})
	}
}

// The switch delivers flooded frames twice, as to a bond whose ports it does not aggregate.
func TestFloodingThatDuplicatesIsAvoidedOrReported(t *testing.T) {
	need.Long(t)
	for mode, want := range map[string]statusCondition{
		"flood": func(st *api.Status) bool { return !isHealthy(st) },
		"auto":  usesMode("forward"),
	} {
		t.Run(mode, func(t *testing.T) {
			l := newUnderlayLab(t, mode, "nftables")
			l.startHealthy()
			if mode == "auto" {
				l.nodes[0].await(usesMode("flood"))
			}
			l.script(l.switchNS, `nft 'add table netdev twice; add chain netdev twice c { type filter hook ingress devices = { d1, host } priority 0; }
				add rule netdev twice c ether daddr & ff:ff:ff:00:00:00 == 02:00:5e:00:00:00 dup to d2'`)
			for _, n := range l.nodes {
				n.await(want)
			}
			if mode == "auto" {
				l.checkServedOnce()
			}
		})
	}
}
