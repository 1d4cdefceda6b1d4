package legacy

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"go.uber.org/goleak"

	"saru/conntable"
	"saru/internal/config"
	"saru/syncproto/kernelsync"
	"saru/test/lib/need"
	"saru/test/lib/testnet"
)

// For root the tests run in a process with a new network namespace, so that every goroutine
// opens its sockets there.
func TestMain(m *testing.M) {
	const inside = "LEGACY_TEST_INSIDE"
	if os.Geteuid() != 0 || os.Getenv(inside) != "" || strings.Contains(strings.Join(os.Args, " "), "-test.fuzz") {
		goleak.VerifyTestMain(m)
		return
	}
	cmd := exec.Command("/proc/self/exe", os.Args[1:]...)
	cmd.Env = append(os.Environ(), inside+"=1")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	if err := cmd.Run(); err != nil {
		os.Exit(1)
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func testConn(i int) conntable.Connection {
	return conntable.Connection{
		Client:   netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 9, byte(i >> 8), byte(i)}), 40001),
		Virtual:  netip.MustParseAddrPort("10.9.0.100:80"),
		Protocol: 6,
		Dest:     netip.MustParseAddrPort("192.168.6.5:80"), State: 1, Flags: conntable.FlagFwdGate, Timeout: 900 * time.Second,
	}
}

func message(t testing.TB, conns ...conntable.Connection) []byte {
	t.Helper()
	msg, n, err := kernelsync.AppendMessage(nil, 7, 1<<16, conns)
	if err != nil || n != len(conns) {
		t.Fatalf("%d records: %v", n, err)
	}
	return msg
}

// linkWithoutSockets returns a Link without sockets, and the connections that it delivers.
func linkWithoutSockets() (*Link, *[]conntable.Connection) {
	var got []conntable.Connection
	l := New(Config{SyncID: 7, Deliver: func(c *conntable.Connection) { got = append(got, *c) }, Log: slog.New(slog.DiscardHandler)})
	return l, &got
}

func TestRecordsOfOtherSyncdsAreDropped(t *testing.T) {
	l, got := linkWithoutSockets()
	kernels, ours := testConn(1), testConn(2)
	// A kernel sends no higher flags than these.
	kernels.Flags |= conntable.FlagSync | 0x10000
	ours.Flags |= flagSentBySyncdV1
	l.handleDatagram(message(t, kernels, ours), 1)
	zero, _, err := kernelsync.AppendMessage0(nil, 7, 1472, []conntable.Connection{testConn(3)})
	must(t, err)
	l.handleDatagram(zero, 1)
	marked := testConn(4)
	marked.Flags |= flagSentBySyncdV0
	zero, _, err = kernelsync.AppendMessage0(nil, 7, 1472, []conntable.Connection{marked})
	must(t, err)
	l.handleDatagram(zero, 1)
	st := l.Stats()
	if len(*got) != 2 || (*got)[0].Client != kernels.Client || (*got)[1].Client != testConn(3).Client || st.Heard != 2 || st.Syncd != 2 {
		t.Errorf("heard %+v, %+v", *got, st)
	}
}

func TestReceivedRecordsAreRateLimited(t *testing.T) {
	l, got := linkWithoutSockets()
	var conns []conntable.Connection
	for i := range kernelsync.MaxRecords {
		conns = append(conns, testConn(i))
	}
	msg := message(t, conns...)
	const messages = 2 * MaxRecordRate / kernelsync.MaxRecords
	for range messages {
		l.handleDatagram(msg, 1)
	}
	if st := l.Stats(); len(*got) != MaxRecordRate || st.Flood != messages*kernelsync.MaxRecords-MaxRecordRate {
		t.Errorf("%d delivered, %+v", len(*got), st)
	}
	l.handleDatagram(msg, 2)
	if len(*got) != MaxRecordRate+kernelsync.MaxRecords {
		t.Error("the next second is not a new one")
	}
}

func FuzzHandleDatagram(f *testing.F) {
	ours := testConn(2)
	ours.Flags |= flagSentBySyncdV1
	f.Add(message(f, testConn(1), ours))
	zero, _, _ := kernelsync.AppendMessage0(nil, 7, 1472, []conntable.Connection{testConn(1)})
	f.Add(zero)
	f.Add([]byte("garbage"))
	f.Fuzz(func(t *testing.T, msg []byte) {
		l, got := linkWithoutSockets()
		l.handleDatagram(msg, 1)
		st := l.Stats()
		if st.Heard != uint64(len(*got)) || st.Heard+st.Syncd+st.Flood != st.Decoded.Records {
			t.Fatalf("%d delivered; %+v", len(*got), st)
		}
		for _, c := range *got {
			if len(msg) > 0 && msg[0] == 0 && c.Flags&flagSentBySyncdV1 != 0 {
				t.Fatalf("a syncd's record was delivered: %+v", c)
			}
		}
	})
}

// A wire is a veth pair between this namespace (lg0) and another (eth0), which has a legacy
// director's sockets.
type wire struct {
	t     *testing.T
	group netip.AddrPort
	here  *netlink.Handle
	there testnet.Namespace
	peer  *sockets
}

func newWire(t *testing.T, group netip.AddrPort) *wire {
	t.Helper()
	need.Root(t)
	need.RealTime(t, "packets and timers of a real kernel")
	w := &wire{t: t, group: group, there: testnet.NewNamespace(t)}
	own, err := netns.Get()
	must(t, err)
	t.Cleanup(func() { own.Close() })
	w.here = testnet.Handle(t, own)
	w.plug()
	t.Cleanup(w.unplug)
	t.Cleanup(func() { w.peer.Close() })
	return w
}

// plug creates the veth pair, and opens the legacy director's sockets.
func (w *wire) plug() {
	t := w.t
	t.Helper()
	testnet.AddVeth(t, w.here, "lg0", w.there, "eth0")
	testnet.LinkUp(t, w.here, "lg0", "10.98.0.1/24", "2001:db8:98::1/64")
	testnet.LinkUp(t, testnet.Handle(t, w.there), "eth0", "10.98.0.2/24", "2001:db8:98::2/64")
	running := func(name string) bool {
		ifi, err := net.InterfaceByName(name)
		return err == nil && ifi.Flags&net.FlagRunning != 0
	}
	testnet.Await(t, "the link carries", func() bool {
		there := false
		must(t, testnet.Within(w.there, func() error { there = running("eth0"); return nil }))
		return there && running("lg0")
	})
	must(t, testnet.Within(w.there, func() error {
		ifi, err := net.InterfaceByName("eth0")
		if err == nil {
			w.peer, err = openSockets(ifi, w.group, 1)
		}
		return err
	}))
}

func (w *wire) unplug() {
	if link, err := w.here.LinkByName("lg0"); err == nil {
		must(w.t, w.here.LinkDel(link))
	}
}

func (w *wire) down() {
	link, err := w.here.LinkByName("lg0")
	must(w.t, err)
	must(w.t, w.here.LinkSetDown(link))
}

// sendAsKernel sends the message that a legacy director's kernel would send.
func (w *wire) sendAsKernel(c ...conntable.Connection) error {
	_, err := w.peer.sender.WriteTo(message(w.t, c...), w.peer.group)
	return err
}

// nextDatagram returns the next datagram that the legacy director receives.
func (w *wire) nextDatagram() []byte {
	w.t.Helper()
	buf := make([]byte, 1<<16)
	w.peer.receivers[0].SetReadDeadline(time.Now().Add(10 * time.Second))
	n, _, err := w.peer.receivers[0].ReadFrom(buf)
	must(w.t, err)
	return buf[:n]
}

// run opens a Link on lg0 and runs it until the test ends.
func (w *wire) run(version int, deliver func(*conntable.Connection)) *Link {
	t := w.t
	t.Helper()
	l := New(Config{Interface: "lg0", Group: w.group, Ports: 2, SyncID: 7, Version: version, Log: slog.New(slog.DiscardHandler), Deliver: deliver})
	must(t, l.Open())
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- l.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		must(t, <-done)
		must(t, l.Close())
	})
	return l
}

// groups has a multicast group of each family.
var groups = map[string]netip.AddrPort{"IPv4": DefaultGroup, "IPv6": ExampleGroup6}

func TestSendEncodesForLegacyDirectors(t *testing.T) {
	for version, want := range [...]string{
		"01" + "07" + "001c" + "0006" + "9c41" + "0050" + "0050" + "0a090001" + "0a090064" + "c0a80605" + "8003" + "0001",
		"0007002c01010000" + "00060024" + "80000003" + "0001" + "9c41" + "0050" + "0050" + "00000000" + "00000384" + "0a090001" + "0a090064" + "c0a80605",
	} {
		for family, group := range groups {
			t.Run(fmt.Sprintf("version %d over %s", version, family), func(t *testing.T) { testSend(t, group, version, want) })
		}
	}
}

func testSend(t *testing.T, group netip.AddrPort, version int, want string) {
	w := newWire(t, group)
	l := w.run(version, nil)
	if n, err := l.Send([]conntable.Connection{testConn(1)}); n != 1 || err != nil {
		t.Fatalf("%d sent, %v", n, err)
	}
	if got := hex.EncodeToString(w.nextDatagram()); got != want {
		t.Errorf(" got %s\nwant %s", got, want)
	}
	// Many records are split into datagrams that need no fragmentation. A record that cannot
	// be encoded is skipped.
	var many []conntable.Connection
	for i := range 1000 {
		many = append(many, testConn(i))
	}
	many[500].Dest = netip.MustParseAddrPort("[2001:db8::1]:80")
	if n, err := l.Send(many); n != 999 || err != nil {
		t.Fatalf("%d of 999 sent, %v", n, err)
	}
	got := map[netip.AddrPort]bool{}
	var d kernelsync.Decoder
	for len(got) < 999 {
		msg := w.nextDatagram()
		if len(msg) > w.peer.maxPayload {
			t.Fatalf("a datagram of %d bytes", len(msg))
		}
		must(t, d.Decode(msg, func(c *conntable.Connection) { got[c.Client] = true }))
	}
	if st := l.Stats(); st.Told != 1000 || st.Untold != 1 || st.Failed != 0 {
		t.Errorf("%+v", st)
	}
}

func TestRecordsOfLegacyDirectorsAreDelivered(t *testing.T) {
	for family, group := range groups {
		t.Run(family, func(t *testing.T) { testReceive(t, group) })
	}
}

func testReceive(t *testing.T, group netip.AddrPort) {
	w := newWire(t, group)
	var mu sync.Mutex
	var got []conntable.Connection
	l := w.run(1, func(c *conntable.Connection) { mu.Lock(); defer mu.Unlock(); got = append(got, *c) })
	// This datagram is large enough to be fragmented.
	var many []conntable.Connection
	for i := range kernelsync.MaxRecords {
		many = append(many, testConn(i))
	}
	must(t, w.sendAsKernel(many...))
	_, err := w.peer.sender.WriteTo(bytes.Repeat([]byte{7}, 100), w.peer.group)
	must(t, err)
	// This datagram goes to the port of the kernel's second thread.
	second := *w.peer.group
	second.Port++
	_, err = w.peer.sender.WriteTo(message(t, testConn(1000)), &second)
	must(t, err)
	testnet.Await(t, "all heard", func() bool { st := l.Stats(); return st.Heard == kernelsync.MaxRecords+1 && st.Decoded.Size == 1 })
	mu.Lock()
	defer mu.Unlock()
	got = slices.DeleteFunc(got, func(c conntable.Connection) bool { return c.Client == testConn(1000).Client })
	if c := got[3]; c.Client != many[3].Client || c.Timeout != 900*time.Second || c.State != 1 {
		t.Errorf("%+v", c)
	}
}

func TestLinkRecoversWhenInterfaceReturns(t *testing.T) {
	for family, group := range groups {
		t.Run(family, func(t *testing.T) { testRecovery(t, group) })
	}
}

func testRecovery(t *testing.T, group netip.AddrPort) {
	w := newWire(t, group)
	l := w.run(1, func(*conntable.Connection) {})
	hears := func(what string) {
		t.Helper()
		before := l.Stats().Heard
		testnet.Await(t, what, func() bool {
			// Sending fails while the link is cut.
			_ = w.sendAsKernel(testConn(1))
			return l.Stats().Heard > before
		})
	}
	hears("heard at first")
	w.down()
	testnet.LinkUp(t, w.here, "lg0")
	hears("heard after the link was down")

	w.unplug()
	// The report of the earlier outage may still stand, and a report precedes the closing.
	testnet.Await(t, "the loss is reported, and the sockets are closed", func() bool {
		_, isOpen := l.binding.Load().Sockets()
		return !isOpen && strings.Contains(l.Stats().Down, "does not exist")
	})
	if _, err := l.Send([]conntable.Connection{testConn(1)}); !errors.Is(err, errInterfaceDown) {
		t.Errorf("sending into nothing: %v", err)
	}
	must(t, w.peer.Close())
	w.plug()
	hears("heard on the interface made anew")
	// Sockets that were opened before the carrier came receive before the next comparison.
	testnet.Await(t, "no loss is reported any more", func() bool { return l.Stats().Down == "" })
	if n, err := l.Send([]conntable.Connection{testConn(1)}); n != 1 || err != nil {
		t.Errorf("%d sent, %v", n, err)
	}
	w.nextDatagram()
}

// A missing interface is an error that may pass. An interface that is down does not prevent
// the start, and the group is joined when it comes up.
func TestGroupIsJoinedWhenInterfaceComesUp(t *testing.T) {
	w := newWire(t, DefaultGroup)
	err := New(Config{Interface: "nope0", Group: DefaultGroup, Ports: 1}).Open()
	if config.ExitStatus(err) != 1 || !strings.Contains(err.Error(), "does not exist") {
		t.Errorf("%v, want an error that may pass and names the cause", err)
	}
	w.down()
	l := w.run(1, func(*conntable.Connection) {})
	testnet.Await(t, "the cause is named", func() bool { return strings.Contains(l.Stats().Down, "is down") })
	testnet.LinkUp(t, w.here, "lg0")
	testnet.Await(t, "the group is joined", func() bool {
		// Sending fails until the link has a carrier.
		_ = w.sendAsKernel(testConn(1))
		return l.Stats().Heard > 0
	})
}
