package firstpacket

import (
	"context"
	"encoding/binary"
	"net/netip"
	"os/exec"
	"testing"

	"github.com/vishvananda/netlink"
	"go.uber.org/goleak"
	"golang.org/x/sys/unix"

	"saru/test/need"
	"saru/test/testnet"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// A router is a namespace in which the test sends SYNs of a foreign client through
// the hook postrouting, and counts those that leave.
type router struct {
	t      *testing.T
	ns     testnet.Namespace
	links  *netlink.Handle
	socket int
	syn    []byte
}

func newRouter(t *testing.T) *router {
	need.Guest(t, need.CountedClock)
	if out, err := exec.Command("modprobe", "-a", "nf_tables", "nfnetlink_queue", "nft_queue", "nft_fib_inet").CombinedOutput(); err != nil {
		t.Fatalf("modprobe: %v: %s", err, out)
	}
	r := &router{t: t, ns: testnet.NewNamespace(t), syn: unhex(t, syn4)}
	r.links = testnet.Handle(t, r.ns)
	r.in(exec.Command("sh", "-ec", `sysctl -qw net.ipv6.conf.default.disable_ipv6=1
		ip link add out0 up arp off type veth; ip link set veth0 up; ip route add default dev out0`).Run)
	r.in(func() (err error) {
		r.socket, err = unix.Socket(unix.AF_INET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.IPPROTO_RAW)
		if err == nil { // Held packets count against their sender's buffer.
			err = unix.SetsockoptInt(r.socket, unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, 16<<20)
		}
		return err
	})
	t.Cleanup(func() { unix.Close(r.socket) })
	return r
}

func (r *router) in(f func() error) {
	r.t.Helper()
	if err := testnet.Within(r.ns, f); err != nil {
		r.t.Fatal(err)
	}
}

// open opens a Gate that holds the router's SYNs.
func (r *router) open(arrived func(Packet)) (g *Gate) {
	r.t.Helper()
	r.in(func() (err error) { g, err = Open(arrived); return err })
	r.in(func() error {
		return g.SetTargets(map[netip.AddrPort]struct{}{netip.MustParseAddrPort("10.9.0.100:80"): {}})
	})
	return g
}

// send sends a SYN from a port, with some bytes of data.
func (r *router) send(port uint16, data int) {
	r.t.Helper()
	binary.BigEndian.PutUint16(r.syn[20:], port)
	if err := unix.Sendto(r.socket, append(r.syn, make([]byte, data)...), 0, &unix.SockaddrInet4{Addr: [4]byte(r.syn[16:])}); err != nil {
		r.t.Fatal(err)
	}
}

func (r *router) wantForwarded(when string, want int) {
	r.t.Helper()
	link, err := r.links.LinkByName("out0")
	if err != nil {
		r.t.Fatal(err)
	}
	if s := link.Attrs().Statistics; int(s.TxPackets+s.TxDropped) != want {
		r.t.Errorf("%s, %d packets have left, want %d", when, s.TxPackets+s.TxDropped, want)
	}
}

// A stopping syncd accepts its held packets after Run has returned. The SYNs have data
// of several lengths, since the kernel does not pad the end of its messages.
func TestHeldPacketsCanBeAcceptedAfterRun(t *testing.T) {
	r := newRouter(t)
	lengths := []int{0, 1, 2, 3, 1001}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var held []Packet
	g := r.open(func(p Packet) {
		if held = append(held, p); len(held) == len(lengths) {
			stop()
		}
	})
	defer r.in(g.Close)
	for i, n := range lengths {
		r.send(uint16(40000+i), n)
	}
	if err := g.Run(ctx); err != nil {
		t.Fatal(err)
	}
	r.wantForwarded("before the verdicts", 0)
	for i, p := range held {
		if p.Client != netip.AddrPortFrom(netip.MustParseAddr("10.1.0.1"), uint16(40000+i)) || p.Target.String() != "10.9.0.100:80" {
			t.Errorf("packet %d is %+v", i, p)
		}
		if err := g.Accept(p.ID); err != nil {
			t.Error(err)
		}
	}
	r.wantForwarded("after the verdicts", len(lengths))
}

func TestPacketsPassAFullQueue(t *testing.T) {
	r := newRouter(t)
	g := r.open(func(Packet) {})
	defer r.in(g.Close)
	const excess = 10
	for i := range MaxHeld + excess {
		r.send(uint16(1024+i), 0)
	}
	r.wantForwarded("with a full queue", excess)
}

// After a crash the table stays without a reader. Packets pass, and the next Gate opens.
func TestPacketsPassWithoutAReader(t *testing.T) {
	r := newRouter(t)
	r.in(r.open(func(Packet) {}).reader.close)
	r.send(40000, 0)
	r.wantForwarded("without a reader", 1)
	g := r.open(func(Packet) {})
	defer r.in(g.Close)
	r.send(40001, 0)
	r.wantForwarded("with the next reader", 1)
}

func TestRunReportsABrokenSocket(t *testing.T) {
	r := newRouter(t)
	g := r.open(func(Packet) {})
	defer r.in(g.Close)
	r.in(g.reader.conn.Con.Close)
	if err := g.Run(t.Context()); err == nil {
		t.Error("Run returned no error")
	}
}
