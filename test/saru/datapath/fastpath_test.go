package main

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/verdict"
	"saru/test/datagrams"
	"saru/test/need"
)

// A fastPathLab has one director with fast_path = "tc", and a real server that gets a steady
// stream of datagrams through it.
type fastPathLab struct {
	*node
	// service and server are the arguments of ipvsadm for the two. method is its flag for forwarding.
	service, server, method string
	// programs names the fast path's own programs. On a LAN the filter's program forwards.
	programs   []string
	stopStream func()
}

const realServerName = "r1"

// addRealServer gives n's IPVS a UDP service with a real server of its own, on the LAN. The ledger
// gets that server's datagrams under name, so it shows from outside what n has forwarded.
func (n *node) addRealServer(name, addr string) {
	n.Helper()
	ns := n.newNS()
	n.plug(ns, "br0", "r-"+n.name, addr)
	n.script(ns, "sysctl -qw net.ipv4.conf.all.arp_ignore=1; ip addr add %s/32 dev lo", vip4)
	n.recordDatagramsIn(ns, name)
	n.script(n.ns, "ipvsadm -A -u %[1]s:%[2]d -s rr; ipvsadm -a -u %[1]s:%[2]d -r %[3]s -g", vip4, servicePort, addr)
}

func newFloodedFastPathLab(t *testing.T) *fastPathLab {
	l := newLab(t, 1, "")
	l.editConfig(`target = "local"`, "backend = 'auto'\nfast_path = 'tc'")
	f := &fastPathLab{node: l.nodes[0], service: fmt.Sprint(vip4, ":", servicePort), server: "10.9.0.21", method: "-g"}
	f.programs = []string{"saru_learn"}
	f.addRealServer(realServerName, f.server)
	client := l.newNS()
	l.plug(client, "br0", "client", "10.9.0.1")
	f.startStream(client)
	return f
}

func newRoutedFastPathLab(t *testing.T) *fastPathLab {
	l := newRoutedLab(t, 1, "fast_path = 'tc'")
	l.editConfig(`target = "local"`, "")
	f := &fastPathLab{node: l.nodes[0], service: fmt.Sprint(routedVIP, ":", servicePort), server: "10.1.50.2", method: "-i"}
	f.programs = []string{"saru_learn", "saru_fast_tc"}
	server := l.newNS()
	l.connect(server, realServerName, 50)
	l.script(server, `ip link add ipip0 type ipip local %s; ip link set ipip0 up; ip addr add %s/32 dev ipip0
		sysctl -qw net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.ipip0.rp_filter=0`, f.server, routedVIP)
	l.ledger = &datagrams.Ledger{}
	l.recordDatagramsIn(server, realServerName)
	l.script(f.ns, "ipvsadm -A -u %[1]s -s rr; ipvsadm -a -u %[1]s -r %[2]s -i", f.service, f.server)
	l.routeTo(f.node)
	f.startStream(l.client)
	return f
}

// startStream sends 100 datagrams a second on one flow.
func (f *fastPathLab) startStream(client netns.NsHandle) {
	f.ledger.Flows = 1
	var flows []*net.UDPConn
	f.must(inNamespace(client, func() (err error) {
		flows, err = f.ledger.Dial(netip.MustParseAddrPort(f.service))
		return err
	}))
	ctx, cancel := context.WithCancel(f.Context())
	var sender sync.WaitGroup
	sender.Go(func() { f.ledger.Send(ctx, flows, 100) })
	f.stopStream = sync.OnceFunc(func() {
		cancel()
		sender.Wait()
		datagrams.Close(flows)
	})
	f.Cleanup(f.stopStream)
}

func (n *node) readFastPath() *api.FastPathStatus {
	n.Helper()
	st, err := n.status()
	n.must(err)
	return st.Share.FastPath
}

func hasFastPathHook(hook string) statusCondition {
	return func(st *api.Status) bool {
		return st.Share.FastPath != nil && st.Share.FastPath.HookByInterface["eth0"] == hook
	}
}

// awaitFastPackets waits until further packets have taken the fast path at that hook.
func (n *node) awaitFastPackets(hook string) {
	n.Helper()
	n.await(hasFastPathHook(hook))
	before := n.readFastPath().Packets
	n.await(func(st *api.Status) bool { return st.Share.FastPath.Packets > before })
}

// awaitDatagrams waits until half a second's datagrams have reached the real server.
func (f *fastPathLab) awaitDatagrams() {
	f.Helper()
	since := time.Now()
	f.eventually("datagrams arrive", func() string {
		if n := len(f.ledger.ArrivedAt(realServerName, since)); n < 50 {
			return fmt.Sprint("only ", n)
		}
		return ""
	})
}

func TestFastPathOfRunningDaemon(t *testing.T) {
	need.IPVS(t, need.CountedClock)
	need.BPF(t)
	need.Long(t)
	run := func(f *fastPathLab) {
		f.start()
		f.awaitFastPackets("tc")
		f.checkPacketsAreShown()
		f.checkRemovedServerIsForgotten()
		f.checkConntrackIsRespected()
		f.checkXDPFallsBack()
		f.checkNoProgramIsLeft()
	}
	t.Run("flood", func(t *testing.T) { run(newFloodedFastPathLab(t)) })
	t.Run("routed", func(t *testing.T) {
		// The case flood has the same steps.
		need.VariationCase(t)
		run(newRoutedFastPathLab(t))
	})
}

// checkPacketsAreShown compares the counts with what the real server gets.
func (f *fastPathLab) checkPacketsAreShown() {
	f.await(isHealthy)
	began := time.Now()
	before, err := f.status()
	f.must(err)
	time.Sleep(3 * time.Second)
	after, err := f.status()
	f.must(err)
	arrived := uint64(len(f.ledger.ArrivedAt(realServerName, began)))
	fast := after.Share.FastPath.Packets - before.Share.FastPath.Packets
	counts := map[string]uint64{
		"share.fast_path.packets": fast,
		"the accepted packets":    after.Filter.AcceptedPackets - before.Filter.AcceptedPackets,
	}
	metricNames := []string{"saru_fast_path_packets_total", "saru_fast_path_bytes_total", "saru_fast_path_learned_total"}
	if after.Share.Route != nil {
		counts["share.route.packets"] = after.Share.Route.Packets - before.Share.Route.Packets
		metricNames = append(metricNames, "saru_route_packets_total")
	}
	for name, count := range counts {
		// Some datagrams pass IPVS, and some come during the two queries.
		if count > arrived || count < arrived*9/10 {
			f.Errorf("%s grew by %d, while the real server got %d datagrams", name, count, arrived)
		}
	}
	const datagramSize = 20 + 8 + 4
	if bytes := after.Share.FastPath.Bytes - before.Share.FastPath.Bytes; bytes != datagramSize*fast {
		f.Errorf("%d packets of %d bytes count as %d bytes", fast, datagramSize, bytes)
	}
	f.checkOutput("status", 0, `tc on eth0; [1-9]\d+ packets forwarded without IPVS`)
	_, page := f.getFromMetricsPort("/metrics")
	for _, name := range metricNames {
		least := fast
		if strings.Contains(name, "learned") {
			least = 1
		}
		var value uint64
		_, rest, _ := strings.Cut(page, "\n"+name+`{share="1"} `)
		if _, err := fmt.Sscan(rest, &value); err != nil || value < least {
			f.Errorf("%s is %d (%v), want at least %d", name, value, err, least)
		}
	}
}

// checkRemovedServerIsForgotten removes the server just after the flow's entry was renewed. Left alone,
// that entry would forward for most of its 0.9 s.
func (f *fastPathLab) checkRemovedServerIsForgotten() {
	const limit = 200 * time.Millisecond
	for range 3 {
		f.awaitFastPackets("tc")
		learned := f.readFastPath().LearnedPackets
		f.eventually("the entry is renewed", func() string {
			if f.readFastPath().LearnedPackets == learned {
				return "not yet"
			}
			return ""
		})
		f.exec("ipvsadm", "-d", "-u", f.service, "-r", f.server)
		removedAt := time.Now()
		time.Sleep(time.Second)
		var last time.Duration
		for _, at := range f.ledger.ArrivedAt(realServerName, removedAt) {
			last = max(last, at.Sub(removedAt))
		}
		if f.Logf("the removed server got packets for %v", last); last > limit {
			f.Errorf("that is more than %v", limit)
		}
		f.exec("ipvsadm", "-a", "-u", f.service, "-r", f.server, f.method)
	}
}

func (f *fastPathLab) checkConntrackIsRespected() {
	const remedy = "set net.netfilter.nf_conntrack_tcp_be_liberal to 1"
	f.exec("sysctl", "-qw", "net.ipv4.vs.conntrack=1")
	f.awaitHealth(verdict.Degraded, hasFastPathHook(""), hasProblem(fault.SourceFastPath.String(), f.name))
	f.awaitWarning(remedy)
	before := f.readFastPath().Packets
	f.awaitDatagrams()
	if n := f.readFastPath().Packets - before; n > 0 {
		f.Errorf("%d packets took the fast path beside connection tracking", n)
	}
	if out, err := f.saru("check"); err == nil || !strings.Contains(unwrap(out), remedy) {
		f.Errorf("saru check does not refuse connection tracking: %v:\n%s", err, out)
	}

	f.exec("sysctl", "-qw", "net.netfilter.nf_conntrack_tcp_be_liberal=1")
	f.awaitFastPackets("tc")
	f.await(isHealthy)
	f.must(f.command("check"))
}

func (f *fastPathLab) checkXDPFallsBack() {
	f.stopCleanly(f.node)
	f.assertFastPathPrograms("after a stop", false)
	f.editConfig("fast_path = 'tc'", "fast_path = 'xdp'")
	f.start()
	f.awaitFastPackets("tc")
	f.await(hasProblem(fault.SourceFastPath.String(), f.name))
	f.awaitWarning("XDP does not work on eth0")
	f.awaitDatagrams()
}

func (f *fastPathLab) checkNoProgramIsLeft() {
	f.kill()
	f.assertFastPathPrograms("after SIGKILL", true)
	f.editConfig("fast_path = 'xdp'", "")
	f.start()
	f.await(isHealthy, func(st *api.Status) bool { return st.Share.FastPath == nil })
	f.awaitDatagrams()
	f.assertFastPathPrograms("after a start without the key", false)
}

// assertFastPathPrograms looks at the names of the programs, which tc prints.
func (f *fastPathLab) assertFastPathPrograms(when string, areWanted bool) {
	f.Helper()
	filters := f.run(f.ns, "tc filter show dev eth0 ingress") + f.run(f.ns, "tc filter show dev eth0 egress")
	for _, name := range f.programs {
		if isThere := strings.Contains(filters, name); isThere != areWanted {
			f.Errorf("%s, %s is attached: %t, want %t; eth0 has:\n%s", when, name, isThere, areWanted, filters)
		}
	}
}

// IPVS sees one packet of the flow in 0.9 s, so a drain that knew only of those would end.
func TestFastPathPacketsKeepRoutedDrainWaiting(t *testing.T) {
	need.IPVS(t, need.CountedClock)
	need.BPF(t)
	need.Long(t)
	need.Target(t, "test-routed")
	f := newRoutedFastPathLab(t)
	f.editConfig(`linger = "1s"`, `linger = "300ms"`)
	f.start()
	f.awaitFastPackets("tc")
	if err := f.command("drain"); err == nil || !strings.Contains(unwrap(err.Error()), "packets still come") {
		t.Errorf("the drain has missed the packets: %v", err)
	}
	f.awaitFastPackets("tc")
	f.stopStream()
	f.must(f.command("drain"))
}
