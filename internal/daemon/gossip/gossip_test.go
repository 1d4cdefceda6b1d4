package gossip

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"saru/internal/seal"
	"saru/membership"
	"saru/test/lib/need"
	"saru/test/lib/testnet"
)

// newOfflineNode returns a Node without sockets and without a memberlist.
func newOfflineNode() *Node {
	return &Node{
		name: "d1", log: slog.New(slog.DiscardHandler), listener: nopListener{}, pacer: &pingPacer{},
		peersByName: map[string]Peer{}, knownAddrByName: map[string]netip.AddrPort{}, joinsInProgress: map[string]bool{},
	}
}

// memberEvent returns memberlist's event for a member with the gossip port 7946.
func memberEvent(t *testing.T, kind memberlist.NodeEventType, name, addr string) memberlist.NodeEvent {
	t.Helper()
	b, err := json.Marshal(metadata{HeartbeatPort: 7947})
	if err != nil {
		t.Fatal(err)
	}
	n := &memberlist.Node{Name: name, Addr: net.ParseIP(addr), Port: 7946, Meta: b}
	return memberlist.NodeEvent{Event: kind, Node: n}
}

// No name, address or metadata may produce an invalid member.
func FuzzMember(f *testing.F) {
	b, err := json.Marshal(metadata{HeartbeatPort: 7947, Role: "director", State: "ready", MAC: "02:00:00:00:00:01", FloodedTraffic: FloodedTraffic{WindowNumber: 1, Bytes: 2}})
	if err != nil {
		f.Fatal(err)
	}
	f.Add("d2", []byte{10, 9, 0, 2}, b)
	f.Add("d3", []byte(net.ParseIP("2001:db8::3")), []byte("{}"))
	g := newOfflineNode()
	f.Fuzz(func(t *testing.T, name string, addr, meta []byte) {
		g.handleEvent(t.Context(), memberlist.NodeEvent{Event: memberlist.NodeUpdate, Node: &memberlist.Node{Name: name, Addr: addr, Port: 7946, Meta: meta}})
		for name, p := range g.Members() {
			if len(name) > membership.MaxName || !p.Addr.Addr().Is4() || p.Addr.Port() == 0 {
				t.Errorf("member %q was taken as %+v", name, p)
			}
		}
		clear(g.peersByName)
	})
}

// A member that is gone is removed, even if its last metadata is unreadable. A member that did
// not announce its leave is contacted again, by one join at a time.
func TestVanishedMemberIsRejoinedUnlessItAnnouncedLeave(t *testing.T) {
	g := newOfflineNode()
	for _, name := range []string{"d2", "d3"} {
		g.handleEvent(t.Context(), memberEvent(t, memberlist.NodeJoin, name, "10.9.0."+name[1:]))
	}
	if len(g.Members()) != 2 || len(g.reserveAddrsToJoin()) != 0 {
		t.Fatalf("members %v", g.Members())
	}
	d2 := g.Members()["d2"]
	d2.State = membership.Left.String()
	g.updateMember("d2", netip.MustParseAddrPort("10.9.0.2:7946"), d2)
	for _, name := range []string{"d2", "d3"} {
		ev := memberEvent(t, memberlist.NodeLeave, name, "10.9.0.9")
		ev.Node.Meta = []byte("?")
		g.handleEvent(t.Context(), ev)
	}
	if m := g.Members(); len(m) != 0 {
		t.Errorf("still there: %v", m)
	}
	if m := fmt.Sprint(g.reserveAddrsToJoin(), g.reserveAddrsToJoin()); m != "[10.9.0.3:7946] []" {
		t.Errorf("looked for: %s", m)
	}
}

// startPair returns two running nodes that know each other. stop makes d2 leave.
func startPair(t *testing.T) (d1, d2 *Node, stop func()) {
	t.Helper()
	need.RealTime(t, "gossip over real sockets has timeouts")
	keys, err := seal.ParseKeyring([]byte("AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n"))
	if err != nil {
		t.Fatal(err)
	}
	ln, err := net.Listen("tcp", "127.0.0.2:0")
	if err != nil {
		t.Fatal(err)
	}
	first := ln.Addr().(*net.TCPAddr).AddrPort()
	ln.Close()
	second := netip.AddrPortFrom(netip.MustParseAddr("127.0.0.3"), first.Port())
	start := func(name string, bind netip.AddrPort, join ...netip.AddrPort) (g *Node, stop func()) {
		g, err := Open(slog.New(slog.DiscardHandler), Config{Cluster: "web", Name: name, Bind: bind, Seeds: join, Keys: keys.Clone(), PingInterval: 100 * time.Millisecond}, nopListener{})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- g.Run(ctx) }()
		stop = sync.OnceFunc(func() {
			cancel()
			if err := errors.Join(<-done, g.Close()); err != nil {
				t.Error(err)
			}
		})
		t.Cleanup(stop)
		return g, stop
	}
	d1, _ = start("d1", first)
	d2, stop = start("d2", second, first)
	testnet.Await(t, "each knows the other", func() bool { return len(d1.Members()) == 1 && len(d2.Members()) == 1 })
	return d1, d2, stop
}

func TestMemberThatLeftIsNotRejoined(t *testing.T) {
	d1, _, stop := startPair(t)
	stop()
	testnet.Await(t, "d2 is gone", func() bool { return len(d1.Members()) == 0 })
	if m := d1.reserveAddrsToJoin(); len(m) != 0 {
		t.Errorf("looked for after a farewell: %v", m)
	}
}

// Heartbeats use IPv4, so a member with any other address is ignored.
func TestMemberWithoutIPv4IsIgnored(t *testing.T) {
	g := newOfflineNode()
	for _, addr := range []string{"2001:db8::2", ""} {
		g.handleEvent(t.Context(), memberEvent(t, memberlist.NodeJoin, "d2", addr))
	}
	if m := g.Members(); len(m) != 0 {
		t.Errorf("taken: %v", m)
	}
}

// Hosts that are replaced under new names must not fill the table of known addresses.
func TestFormerMembersAreEvictedFromFullTable(t *testing.T) {
	g := newOfflineNode()
	for i := range 3 * maxKnownAddrs {
		name := fmt.Sprintf("host%d", i)
		g.handleEvent(t.Context(), memberEvent(t, memberlist.NodeJoin, name, fmt.Sprintf("10.9.%d.%d", i/200, i%200)))
		g.handleEvent(t.Context(), memberEvent(t, memberlist.NodeLeave, name, "10.9.0.1"))
	}
	g.handleEvent(t.Context(), memberEvent(t, memberlist.NodeJoin, "d2", "10.9.9.2"))
	if _, known := g.knownAddrByName["d2"]; !known || len(g.knownAddrByName) > maxKnownAddrs {
		t.Errorf("d2 is known: %v, of %d", known, len(g.knownAddrByName))
	}
}

// Anybody can forge a member's address on a datagram. So datagrams from a member's address are
// limited too, at a higher rate than any member sends.
func TestDatagramsFromMemberAddressAreLimited(t *testing.T) {
	need.RealTime(t, "gossip over real sockets has timeouts")
	bind := netip.MustParseAddrPort("127.0.0.1:0")
	n, err := openTransport(bind, messageSealer{}, func(netip.Addr) bool { return true })
	if err != nil {
		t.Fatal(err)
	}
	taken := make(chan int)
	ended := make(chan struct{})
	go func() {
		got := 0
		defer func() { taken <- got }()
		for {
			select {
			case <-n.PacketCh():
				got++
			case <-ended:
				return
			}
		}
	}()
	c, err := net.Dial("udp", n.udp.LocalAddr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	start := time.Now()
	testnet.Await(t, "datagrams are dropped unread", func() bool {
		for range 100 {
			_, _ = c.Write([]byte("noise"))
		}
		return n.droppedDatagrams() > memberDatagramsPerSecond
	})
	close(ended)
	if got, most := <-taken, memberDatagramsPerSecond*(1+time.Since(start).Seconds()); float64(got) > most {
		t.Errorf("%d datagrams were handed on in %v", got, time.Since(start))
	}
	if err := n.Shutdown(); err != nil {
		t.Error(err)
	}
}

// An interruptedNode runs a function, once, right after memberlist has read the metadata.
type interruptedNode struct {
	*Node
	interruption atomic.Pointer[func()]
}

func (i *interruptedNode) NodeMeta(limit int) []byte {
	b := i.Node.NodeMeta(limit)
	if f := i.interruption.Swap(nil); f != nil {
		(*f)()
	}
	return b
}

// Of two changes at once, the older one must not get the higher incarnation.
func TestNewestMetadataWins(t *testing.T) {
	g := &interruptedNode{Node: newOfflineNode()}
	c := memberlist.DefaultLANConfig()
	c.Delegate, c.Transport, c.LogOutput = g, new(memberlist.MockNetwork).NewTransport("d1"), io.Discard
	var err error
	if g.list, err = memberlist.Create(c); err != nil {
		t.Fatal(err)
	}
	defer g.list.Shutdown()
	g.interruption.Store(new(func() { g.SetWantedShape("newer") }))
	g.SetWantedShape("older")
	if got := string(g.list.LocalNode().Meta); !strings.Contains(got, "newer") {
		t.Errorf("announced: %s", got)
	}
}

// memberlist reports each change once, so the last one of a burst must not be dropped.
func TestLastMetadataOfABurstIsKept(t *testing.T) {
	g := newOfflineNode()
	for weight := range 1000 {
		n := memberEvent(t, memberlist.NodeUpdate, "d2", "10.9.0.2").Node
		n.Meta = fmt.Appendf(nil, `{"port":7947,"weight":%d}`, weight)
		g.NotifyUpdate(n)
	}
	for _, ev := range g.takeQueuedEvents() {
		g.handleEvent(t.Context(), ev)
	}
	if got := g.Members()["d2"].Weight; got != 999 {
		t.Errorf("weight %d, want 999", got)
	}
}

// memberlist would read 20 MiB from a connection before it tries a key.
func TestBytesReadFromUnauthenticatedConnAreLimited(t *testing.T) {
	n, err := openTransport(netip.MustParseAddrPort("127.0.0.1:0"), messageSealer{}, func(netip.Addr) bool { return false })
	if err != nil {
		t.Fatal(err)
	}
	defer n.Shutdown()
	sender, err := net.Dial("tcp", n.tcp.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		defer sender.Close()
		// The write fails once the reader has closed the connection.
		_, _ = sender.Write(append([]byte{memberlistFirstByte}, make([]byte, 20<<20)...))
	})
	c := <-n.StreamCh()
	defer c.Close()
	if size, err := io.Copy(io.Discard, c); size != 256<<10 || err == nil {
		t.Errorf("read %d bytes, %v; want 256 KiB and an error", size, err)
	}
}

// The essential metadata is sent, however long the probe results are.
func TestLongProbeResultsAreDroppedFromMetadata(t *testing.T) {
	g := &Node{ownMeta: metadata{Role: "director", HeartbeatPort: 7947, ProbeResults: strings.Repeat("x", 300)}}
	for limit, want := range map[int]int{512: 300, 256: 0} {
		var m metadata
		if err := json.Unmarshal(g.NodeMeta(limit), &m); err != nil || m.HeartbeatPort != 7947 || len(m.ProbeResults) != want {
			t.Errorf("of %d bytes: %+v, %v", limit, m, err)
		}
	}
}

// nopListener is a Listener that ignores everything.
type nopListener struct{}

func (nopListener) Discovered(context.Context, string, netip.AddrPort) {}
func (nopListener) NameConflict(netip.AddrPort)                        {}

func TestCopiedConstantsMatchPackageMembership(t *testing.T) {
	got := [...]any{maxNameLen, maxMembers, stateJoining, stateLeft}
	want := [...]any{membership.MaxName, membership.MaxNodes, membership.Joining.String(), membership.Left.String()}
	if got != want {
		t.Errorf("got %v, want %v", got, want)
	}
}
