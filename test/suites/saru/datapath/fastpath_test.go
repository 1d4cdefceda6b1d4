package datapath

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
	"saru/test/lib/datagrams"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// A fastPathStream has one director with fast_path = "tc", and a real server that gets a steady
// stream of datagrams through it.
type fastPathStream struct {
	*sarulab.Node
	// service and server are the arguments of ipvsadm for the two. method is its flag for forwarding.
	service, server, method string
	// programs names the fast path's own programs. On a LAN the filter's program forwards.
	programs   []string
	stopStream func()
}

const realServerName = "r1"

// addRealServer gives n's IPVS a UDP service with a real server of its own, on the LAN. The ledger
// gets that server's datagrams under name, so it shows from outside what n has forwarded.
func addRealServer(n *sarulab.Node, name, addr string) {
	n.Helper()
	ns := n.NewNS()
	n.Plug(ns, "br0", "r-"+n.Name, addr)
	n.Script(ns, "sysctl -qw net.ipv4.conf.all.arp_ignore=1; ip addr add %s/32 dev lo", sarulab.VIP4)
	n.RecordDatagramsIn(ns, name)
	n.Script(n.NS, "ipvsadm -A -u %[1]s:%[2]d -s rr; ipvsadm -a -u %[1]s:%[2]d -r %[3]s -g", sarulab.VIP4, sarulab.ServicePort, addr)
}

func newFloodedFastPathStream(t *testing.T) *fastPathStream {
	l := sarulab.New(t, 1, "")
	l.EditConfig(`target = "local"`, "mode = 'flood'\nbackend = 'auto'\nfast_path = 'tc'")
	f := &fastPathStream{Node: l.Nodes[0], service: fmt.Sprint(sarulab.VIP4, ":", sarulab.ServicePort), server: "10.9.0.21", method: "-g"}
	f.programs = []string{"saru_learn"}
	addRealServer(f.Node, realServerName, f.server)
	client := l.NewNS()
	l.Plug(client, "br0", "client", "10.9.0.1")
	f.startStream(client)
	return f
}

func newRoutedFastPathStream(t *testing.T) *fastPathStream {
	l := sarulab.NewRoutedNetwork(t, 1, "fast_path = 'tc'")
	l.EditConfig(`target = "local"`, "")
	f := &fastPathStream{Node: l.Nodes[0], service: fmt.Sprint(sarulab.RoutedVIP, ":", sarulab.ServicePort), server: "10.1.50.2", method: "-i"}
	f.programs = []string{"saru_learn", "saru_fast_tc"}
	server := l.NewNS()
	l.Connect(server, realServerName, 50)
	l.Script(server, `ip link add ipip0 type ipip local %s; ip link set ipip0 up; ip addr add %s/32 dev ipip0
		sysctl -qw net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.ipip0.rp_filter=0`, f.server, sarulab.RoutedVIP)
	l.Ledger = &datagrams.Ledger{}
	l.RecordDatagramsIn(server, realServerName)
	l.Script(f.NS, "ipvsadm -A -u %[1]s -s rr; ipvsadm -a -u %[1]s -r %[2]s -i", f.service, f.server)
	l.RouteTo(f.Node)
	f.startStream(l.Client)
	return f
}

// startStream sends 100 datagrams a second on one flow.
func (f *fastPathStream) startStream(client netns.NsHandle) {
	f.Ledger.Flows = 1
	var flows []*net.UDPConn
	f.Must(sarulab.InNamespace(client, func() (err error) {
		flows, err = f.Ledger.Dial(netip.MustParseAddrPort(f.service))
		return err
	}))
	ctx, cancel := context.WithCancel(f.Context())
	var sender sync.WaitGroup
	sender.Go(func() { f.Ledger.Send(ctx, flows, 100) })
	f.stopStream = sync.OnceFunc(func() {
		cancel()
		sender.Wait()
		datagrams.Close(flows)
	})
	f.Cleanup(f.stopStream)
}

func readFastPath(n *sarulab.Node) *api.FastPathStatus {
	n.Helper()
	st, err := n.Status()
	n.Must(err)
	return st.Share.FastPath
}

func hasFastPathHook(hook string) sarulab.StatusCondition {
	return func(st *api.Status) bool {
		return st.Share.FastPath != nil && st.Share.FastPath.HookByInterface["eth0"] == hook
	}
}

// awaitFastPackets waits until further packets have taken the fast path at that hook.
func awaitFastPackets(n *sarulab.Node, hook string) {
	n.Helper()
	n.Await(hasFastPathHook(hook))
	before := readFastPath(n).Packets
	n.Await(func(st *api.Status) bool { return st.Share.FastPath.Packets > before })
}

// awaitDatagrams waits until half a second's datagrams have reached the real server.
func (f *fastPathStream) awaitDatagrams() {
	f.Helper()
	since := time.Now()
	f.Eventually("datagrams arrive", func() string {
		if n := len(f.Ledger.ArrivedAt(realServerName, since)); n < 50 {
			return fmt.Sprint("only ", n)
		}
		return ""
	})
}

func TestFastPathOfRunningDaemon(t *testing.T) {
	need.IPVS(t, need.CountedClock)
	need.BPF(t)
	need.Long(t)
	run := func(f *fastPathStream) {
		f.Start()
		awaitFastPackets(f.Node, "tc")
		f.checkPacketsAreShown()
		f.checkRemovedServerIsForgotten()
		f.checkConntrackIsRespected()
		f.checkXDPFallsBack()
		f.checkNoProgramIsLeft()
	}
	t.Run("flood", func(t *testing.T) { run(newFloodedFastPathStream(t)) })
	t.Run("routed", func(t *testing.T) {
		// The case flood has the same steps.
		need.VariationCase(t)
		run(newRoutedFastPathStream(t))
	})
}

// checkPacketsAreShown compares the counts with what the real server gets.
func (f *fastPathStream) checkPacketsAreShown() {
	f.Await(sarulab.IsHealthy)
	began := time.Now()
	before, err := f.Status()
	f.Must(err)
	time.Sleep(3 * time.Second)
	after, err := f.Status()
	f.Must(err)
	arrived := uint64(len(f.Ledger.ArrivedAt(realServerName, began)))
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
	f.CheckOutput("status --verbose", 0, `tc on eth0; [1-9]\d+ packets forwarded without IPVS`)
	_, page := f.GetFromMetricsPort("/metrics")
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
func (f *fastPathStream) checkRemovedServerIsForgotten() {
	const limit = 200 * time.Millisecond
	for range 3 {
		awaitFastPackets(f.Node, "tc")
		learned := readFastPath(f.Node).LearnedPackets
		f.Eventually("the entry is renewed", func() string {
			if readFastPath(f.Node).LearnedPackets == learned {
				return "not yet"
			}
			return ""
		})
		f.Exec("ipvsadm", "-d", "-u", f.service, "-r", f.server)
		removedAt := time.Now()
		time.Sleep(time.Second)
		var last time.Duration
		for _, at := range f.Ledger.ArrivedAt(realServerName, removedAt) {
			last = max(last, at.Sub(removedAt))
		}
		if f.Logf("the removed server got packets for %v", last); last > limit {
			f.Errorf("that is more than %v", limit)
		}
		f.Exec("ipvsadm", "-a", "-u", f.service, "-r", f.server, f.method)
	}
}

func (f *fastPathStream) checkConntrackIsRespected() {
	const remedy = "set net.netfilter.nf_conntrack_tcp_be_liberal to 1"
	f.Exec("sysctl", "-qw", "net.ipv4.vs.conntrack=1")
	f.AwaitHealth(verdict.Degraded, hasFastPathHook(""), sarulab.HasProblem(fault.SourceFastPath.String(), f.Name))
	f.AwaitWarning(remedy)
	before := readFastPath(f.Node).Packets
	f.awaitDatagrams()
	if n := readFastPath(f.Node).Packets - before; n > 0 {
		f.Errorf("%d packets took the fast path beside connection tracking", n)
	}
	if out, err := f.Saru("check"); err == nil || !strings.Contains(sarulab.Unwrap(out), remedy) {
		f.Errorf("saru check does not refuse connection tracking: %v:\n%s", err, out)
	}

	f.Exec("sysctl", "-qw", "net.netfilter.nf_conntrack_tcp_be_liberal=1")
	awaitFastPackets(f.Node, "tc")
	f.Await(sarulab.IsHealthy)
	f.Must(f.Command("check"))
}

func (f *fastPathStream) checkXDPFallsBack() {
	f.StopCleanly(f.Node)
	f.assertFastPathPrograms("after a stop", false)
	f.EditConfig("fast_path = 'tc'", "fast_path = 'xdp'")
	f.Start()
	awaitFastPackets(f.Node, "tc")
	f.Await(sarulab.HasProblem(fault.SourceFastPath.String(), f.Name))
	f.AwaitWarning("XDP does not work on eth0")
	f.awaitDatagrams()
}

func (f *fastPathStream) checkNoProgramIsLeft() {
	f.Kill()
	f.assertFastPathPrograms("after SIGKILL", true)
	f.EditConfig("fast_path = 'xdp'", "")
	f.Start()
	f.Await(sarulab.IsHealthy, func(st *api.Status) bool { return st.Share.FastPath == nil })
	f.awaitDatagrams()
	f.assertFastPathPrograms("after a start without the key", false)
}

// assertFastPathPrograms looks at the names of the programs, which tc prints.
func (f *fastPathStream) assertFastPathPrograms(when string, areWanted bool) {
	f.Helper()
	filters := f.RunIn(f.NS, "tc filter show dev eth0 ingress") + f.RunIn(f.NS, "tc filter show dev eth0 egress")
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
	f := newRoutedFastPathStream(t)
	f.EditConfig(`linger = "1s"`, `linger = "300ms"`)
	f.Start()
	awaitFastPackets(f.Node, "tc")
	if err := f.Command("drain"); err == nil || !strings.Contains(sarulab.Unwrap(err.Error()), "packets still come") {
		t.Errorf("the drain has missed the packets: %v", err)
	}
	awaitFastPackets(f.Node, "tc")
	f.stopStream()
	f.Must(f.Command("drain"))
}
