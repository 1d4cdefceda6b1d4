package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"saru/internal/command/setup"
	"saru/internal/saru/api"
	"saru/internal/saru/routedmode/advertise"
	"saru/test/cluster"
	"saru/test/need"
	"saru/test/testnet"
)

const (
	routedVIP = "192.0.2.10"
	// allRoutedVIPs has an address and a network of each family.
	allRoutedVIPs = `["192.0.2.10", "198.51.100.0/24", "2001:db8::10", "2001:db8:100::/64"]`
)

// A routedLab is a router with a subnet for each director, and one for a client. It runs no routing
// daemon: a test reads the directors' interfaces, and sets the router's route itself.
type routedLab struct {
	*lab
	client netns.NsHandle
}

// newRoutedLab builds a routedLab whose directors have not started yet. shareKeys is added to [share].
func newRoutedLab(t *testing.T, directors int, shareKeys string) *routedLab {
	t.Helper()
	need.Root(t)
	need.RealTime(t, "real daemons with lifetimes")
	t.Parallel()
	// A test's own directory would make the paths of the sockets too long.
	dir, err := os.MkdirTemp("", "routed")
	l := &routedLab{lab: &lab{T: t, dir: dir}}
	l.must(err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	l.switchNS, l.client = l.newNS(), l.newNS()
	l.script(l.switchNS, "sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 net.ipv6.conf.default.accept_dad=0")
	l.connect(l.client, "client", 100)
	for i := range directors {
		n := &node{lab: l.lab, name: fmt.Sprintf("d%d", i+1), addr: fmt.Sprintf("10.1.%d.2", i+1), ns: l.newNS()}
		l.connect(n.ns, n.name, i+1)
		l.nodes = append(l.nodes, n)
		t.Cleanup(n.cleanUp)
	}
	flags := setup.Request{IsRouted: true, VirtualAddrs: []string{routedVIP}, Target: "local"}
	l.writeFiles(flags, l.nodes, func(n *node, text string) string {
		text = cluster.SetKeys(text, `timing.lease = "2s"`, `control.checkd = "/nonexistent"`,
			fmt.Sprintf("control.syncd = %q", dir+"/"+n.name+"-syncd.sock"))
		// The share goes to the end, so that shareKeys can continue it and add sections.
		share := shareSection.FindString(text)
		return strings.Replace(text, share, "", 1) + share + "route.hold = \"4s\"\nroute.linger = \"1s\"\n" + shareKeys + "\n"
	})
	return l
}

func (l *lab) script(ns netns.NsHandle, format string, args ...any) {
	l.Helper()
	l.must((&node{ns: ns}).sh(fmt.Sprintf(format, args...)))
}

// connect gives ns the address 10.1.subnet.2 and its IPv6 twin, behind the router's port.
func (l *routedLab) connect(ns netns.NsHandle, port string, subnet int) {
	testnet.AddVeth(l.T, testnet.Handle(l.T, l.switchNS), port, ns, "eth0")
	l.script(l.switchNS, "ip link set %[1]s up; ip addr add 10.1.%[2]d.1/24 dev %[1]s; ip addr add 2001:db8:1:%[2]d::1/64 dev %[1]s nodad", port, subnet)
	l.script(ns, `ip link set eth0 up; ip addr add 10.1.%[1]d.2/24 dev eth0; ip addr add 2001:db8:1:%[1]d::2/64 dev eth0 nodad
		ip route add default via 10.1.%[1]d.1; ip route add default via 2001:db8:1:%[1]d::1`, subnet)
}

// routeTo makes the router send all clients to n.
func (l *routedLab) routeTo(n *node) {
	l.Helper()
	l.script(l.switchNS, "ip route replace default via %s; ip route replace default via 2001:db8:1:%s::2", n.addr, n.name[1:])
}

// startReady starts all directors, and waits until each finds the cluster healthy.
func (l *routedLab) startReady() {
	l.Helper()
	l.startEach()
	for _, n := range l.nodes {
		n.await(isHealthy, directorsServe(len(l.nodes), len(l.nodes)))
	}
}

// awaitRouted waits until n's status satisfies ok.
func (n *node) awaitRouted(what string, ok func(*api.Status) bool) *api.Status {
	n.Helper()
	for deadline := time.Now().Add(pace.timeout); ; time.Sleep(4 * pace.pollInterval) {
		st, err := n.status()
		if err == nil && ok(st) {
			return st
		}
		if time.Now().After(deadline) || len(n.done) > 0 {
			text, _ := n.saru("status")
			n.Fatalf("%s: never %s:\n%s", n.name, what, text)
		}
	}
}

// awaitRouteState waits for a state whose reason contains a text. The text tests the wording.
func (n *node) awaitRouteState(state, reason string) {
	n.Helper()
	n.awaitRouted(state+" "+reason, func(st *api.Status) bool {
		return st.Share.Route != nil && st.Share.Route.State == state && strings.Contains(st.Share.Route.StateReason, reason)
	})
}

// awaitRoutedProblem waits for a problem that contains text. It is for tests of wording.
func (n *node) awaitRoutedProblem(text string) {
	n.Helper()
	n.awaitRouted(text, func(st *api.Status) bool {
		return strings.Contains(strings.Join(st.ClusterVerdict().ProblemTexts(), "\n"), text)
	})
}

// addressesOn lists an interface's addresses in order, without the placeholder, or returns "gone".
func (n *node) addressesOn(device string) (text string) {
	n.must(inNamespace(n.ns, func() error {
		ifi, err := net.InterfaceByName(device)
		if err != nil {
			text = "gone"
			return nil
		}
		addrs, err := ifi.Addrs()
		var all []string
		for _, a := range addrs {
			all = append(all, strings.TrimSuffix(strings.TrimSuffix(a.String(), "/32"), "/128"))
		}
		all = slices.DeleteFunc(all, func(a string) bool { return a == advertise.Placeholder.String() })
		slices.Sort(all)
		text = strings.Join(all, " ")
		return err
	}))
	return text
}

// awaitRoutes waits until saru-fit and saru-last have exactly these addresses.
func (n *node) awaitRoutes(preferred, lastResort string) {
	n.Helper()
	for deadline := time.Now().Add(pace.timeout); ; time.Sleep(pace.pollInterval) {
		fit, last := n.addressesOn("saru-fit"), n.addressesOn("saru-last")
		if fit == preferred && last == lastResort {
			return
		}
		if time.Now().After(deadline) {
			n.Fatalf("%s has %q on saru-fit and %q on saru-last, want %q and %q", n.name, fit, last, preferred, lastResort)
		}
	}
}

// getFromMetricsPort returns the status code and the body, or 0 if nobody answers.
func (n *node) getFromMetricsPort(path string) (code int, body string) {
	client := http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(context.Context, string, string) (c net.Conn, err error) {
		err = inNamespace(n.ns, func() error { c, err = net.Dial("tcp", "127.0.0.1:9646"); return err })
		return c, err
	}}}
	answer, err := client.Get("http://127.0.0.1:9646" + path)
	if err != nil {
		return 0, err.Error()
	}
	defer answer.Body.Close()
	b, _ := io.ReadAll(answer.Body)
	return answer.StatusCode, string(b)
}

// acceptConnections runs a TCP server at port 80 of all of n's addresses.
func (n *node) acceptConnections() net.Listener {
	var ln net.Listener
	n.must(inNamespace(n.ns, func() (err error) { ln, err = net.Listen("tcp", ":80"); return err }))
	n.goUntilCleanup(func() { ln.Close() }, func() {
		for c, err := ln.Accept(); err == nil; c, err = ln.Accept() {
			c.Close()
		}
	})
	return ln
}

// connectTo opens a connection from the client to port 80 of an address.
func (l *routedLab) connectTo(addr string) error {
	return inNamespace(l.client, func() error {
		c, err := net.DialTimeout("tcp", net.JoinHostPort(addr, "80"), 10*time.Second)
		if err == nil {
			c.Close()
		}
		return err
	})
}

// A routedStream is a series of datagrams from the client to routedVIP.
type routedStream struct {
	sent, received atomic.Int64
	stop           func()
}

// sendStream sends 100 datagrams a second from that many addresses, and counts them on all directors.
func (l *routedLab) sendStream(clients int) *routedStream {
	s := &routedStream{}
	for _, n := range l.nodes {
		var server net.PacketConn
		l.must(inNamespace(n.ns, func() (err error) { server, err = net.ListenPacket("udp4", ":53"); return err }))
		l.goUntilCleanup(func() { server.Close() }, func() {
			for b := make([]byte, 16); ; s.received.Add(1) {
				if _, _, err := server.ReadFrom(b); err != nil {
					return
				}
			}
		})
	}
	l.script(l.client, "ip route replace local 10.2.0.0/24 dev lo")
	l.script(l.switchNS, "ip route replace 10.2.0.0/24 via 10.1.100.2")
	sockets := make([]*net.UDPConn, clients)
	l.must(inNamespace(l.client, func() (err error) {
		for i := 0; i < clients && err == nil; i++ {
			sockets[i], err = net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(10, 2, 0, byte(i+1))})
		}
		return err
	}))
	ctx, cancel := context.WithCancel(l.Context())
	var sender sync.WaitGroup
	sender.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			if _, err := sockets[i%clients].WriteTo([]byte("x"), &net.UDPAddr{IP: net.ParseIP(routedVIP), Port: 53}); err == nil {
				s.sent.Add(1)
			}
			time.Sleep(10 * time.Millisecond)
		}
		for _, c := range sockets {
			c.Close()
		}
	})
	s.stop = func() { cancel(); sender.Wait() }
	l.Cleanup(s.stop)
	testnet.Await(l.T, "datagrams arrive", func() bool { return s.received.Load() > 0 })
	return s
}

// checkNothingWasLost stops the stream, and checks that all its datagrams have arrived.
func (l *routedLab) checkNothingWasLost(s *routedStream) {
	l.Helper()
	s.stop()
	for deadline := time.Now().Add(5 * time.Second); s.received.Load() != s.sent.Load(); time.Sleep(pace.pollInterval) {
		if time.Now().After(deadline) {
			l.Fatalf("%d of %d datagrams arrived", s.received.Load(), s.sent.Load())
		}
	}
}

// A stubSyncd answers saru in syncd's place, since this kernel may lack IPVS.
type stubSyncd struct {
	isUnsynced, hangs, failsBarriers, hearsNoPeer atomic.Bool

	mu sync.Mutex
	// barriers has, for each barrier, whether the director's route was preferred then.
	barriers      []bool
	lastBarrierAt time.Time
}

func (n *node) startStubSyncd() *stubSyncd {
	s, mux := &stubSyncd{}, http.NewServeMux()
	mux.HandleFunc("GET /status", func(w http.ResponseWriter, r *http.Request) {
		for s.hangs.Load() && r.Context().Err() == nil {
			time.Sleep(pace.pollInterval)
		}
		if s.hearsNoPeer.Load() {
			fmt.Fprint(w, `{"synced": true, "hears_no_peer": true, "peers": [{"name": "other", "state": "silent"}]}`)
			return
		}
		fmt.Fprintf(w, `{"synced": %v, "peers": [{"name": "other", "state": "live"}, {"name": "dead", "state": "silent"}]}`, !s.isUnsynced.Load())
	})
	mux.HandleFunc("POST /handshakes", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "{}") })
	mux.HandleFunc("POST /barrier", func(w http.ResponseWriter, r *http.Request) {
		var b struct {
			Peer string
			Back bool
		}
		if json.NewDecoder(r.Body).Decode(&b) != nil || b.Peer != "other" || !b.Back || s.failsBarriers.Load() {
			http.Error(w, "refused", http.StatusServiceUnavailable)
			return
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.barriers, s.lastBarrierAt = append(s.barriers, n.addressesOn("saru-fit") != ""), time.Now()
		fmt.Fprint(w, "{}")
	})
	ln, err := net.Listen("unix", n.dir+"/"+n.name+"-syncd.sock")
	n.must(err)
	server := &http.Server{Handler: mux}
	n.goUntilCleanup(func() { server.Close() }, func() { server.Serve(ln) })
	return s
}
