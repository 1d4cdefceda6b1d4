package nft_test

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"testing"
	"time"

	"saru/partition"
	"saru/partition/nft"
	"saru/test/need"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// A director that is its own real server (LocalNode) serves the connections of buckets that
// settle. IPVS passes their packets on to the host, as this kernel does without it.
func TestBackstop(t *testing.T) {
	cfg := config(time.Minute)
	cfg.Backstop = true
	w := newNetwork(t, 1, cfg)
	w.resolve()
	w.beat(1)
	d := w.directors[0]
	all := partition.FullSet(cfg.Plan.Buckets)
	if err := d.filter.Settle(&all, time.Minute); err != nil {
		t.Fatal(err)
	}
	if err := d.filter.Settle(&all, time.Minute); err != nil {
		t.Fatal(err)
	}
	b := cfg.Plan.Bucket(cfg.Plan.Default, netip.AddrPortFrom(vip, 20001), netip.AddrPortFrom(vip, port))
	if s, err := d.filter.Stats(); err != nil || s.Settling != all {
		t.Fatalf("%v, %v", s.Settling, err)
	}
	if who, err := w.greeting(20001, 5*time.Second); who != d.name {
		t.Errorf("while settling: %q, %v", who, err)
	}
	one := partition.SetOf(b)
	if err := d.filter.Settle(&one, 0); err != nil {
		t.Fatal(err)
	}
	if s, err := d.filter.Stats(); err != nil || s.Settling != all.Minus(one) {
		t.Errorf("%v, %v", s.Settling, err)
	}
	if err := d.filter.Settle(&all, 0); err != nil {
		t.Fatal(err)
	}
	if who, err := w.greeting(20002, 5*time.Second); who != d.name {
		t.Errorf("%q, %v", who, err)
	}
}

// Buckets that are to settle one after the other all do: the kernel resizes the set
// after each change, and what is read from it meanwhile is incomplete.
func TestSettleInTurn(t *testing.T) {
	cfg := config(time.Minute)
	cfg.Plan.Buckets = 4096 // the more there are, the longer that takes
	w := newNetwork(t, 1, cfg)
	f := w.directors[0].filter
	settles := func() partition.Set {
		s, err := f.Stats()
		if err != nil {
			t.Fatal(err)
		}
		return s.Settling
	}
	all := partition.FullSet(cfg.Plan.Buckets)
	const part = 512
	for turn := range 12 {
		if err := f.Settle(&all, 0); err != nil {
			t.Fatal(err)
		}
		for from := 0; from < cfg.Plan.Buckets; from += part {
			some := partition.FullSet(from + part).Minus(partition.FullSet(from))
			if err := f.Settle(&some, time.Minute); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Duration(turn%8) * time.Millisecond)
		}
		for end := time.Now().Add(time.Second); settles() != all; time.Sleep(10 * time.Millisecond) {
			if time.Now().After(end) {
				t.Fatalf("turn %d: %v do not settle", turn, all.Minus(settles()))
			}
		}
	}
}

// More connections begin while a bucket moves than the director that gives it
// away can remember. It is silent to those that it does not know, so the
// clients that come then are served by the taker.
func TestBurstDuringAHandOver(t *testing.T) {
	for _, ipvs := range []bool{true, false} {
		t.Run(fmt.Sprintf("backstop %v", ipvs), func(t *testing.T) { burstDuringAHandOver(t, ipvs) })
	}
}

func burstDuringAHandOver(t *testing.T, ipvs bool) {
	cfg := config(time.Minute)
	cfg.Backstop = ipvs
	w := newNetwork(t, 2, cfg)
	w.resolve()
	giver, taker, all := w.directors[0], w.directors[1], partition.FullSet(cfg.Plan.Buckets)
	if err := errors.Join(
		giver.filter.Settle(&all, time.Minute),
		giver.filter.Apply(nft.Desired{Rest: all}),
		taker.filter.Apply(nft.Desired{Open: all, Rest: all}),
	); err != nil {
		t.Fatal(err)
	}
	w.beat(1)
	out := w.client.wire("eth0")
	f := flow{proto: partition.TCP}
	for f.port = range uint16(1<<16 - 1) {
		out.send(true, f.packet(int(f.port), true))
	}
	if s, err := giver.filter.Stats(); err != nil || s.Superseding < 1<<15 {
		t.Fatalf("%d connections were noted, %v", s.Superseding, err)
	}
	// In a slow guest the burst takes most of a minute.
	if err := giver.filter.Settle(&all, time.Minute); err != nil {
		t.Fatal(err)
	}
	w.beat(2)
	for port := uint16(20000); port < 20010; port++ {
		if who, err := w.greeting(port, 5*time.Second); who != taker.name {
			t.Errorf("%q, %v", who, err)
		}
	}
}

// A connection whose bucket moves to another director hears nothing while the bucket
// settles there, and is reset after that.
func TestResetsAreKeptBack(t *testing.T) {
	for _, ipvs := range []bool{true, false} {
		t.Run(fmt.Sprintf("backstop %v", ipvs), func(t *testing.T) { resetsAreKeptBack(t, ipvs) })
	}
}

func resetsAreKeptBack(t *testing.T, ipvs bool) {
	cfg := config(time.Minute)
	cfg.Backstop = ipvs
	w := newNetwork(t, 2, cfg)
	w.resolve()
	w.beat(1)
	knows, other, all := w.directors[0], w.directors[1], partition.FullSet(256)
	if err := errors.Join(other.filter.Apply(nft.Desired{}), knows.filter.Apply(nft.Desired{Open: all, Rest: all})); err != nil {
		t.Fatal(err)
	}
	c, err := w.dial(20001, port, 5*time.Second)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if who, err := hear(c, 5*time.Second); who != knows.name {
		t.Fatalf("%q, %v", who, err)
	}
	if err := errors.Join(other.filter.Settle(&all, time.Minute), knows.filter.Apply(nft.Desired{}), other.filter.Apply(nft.Desired{Open: all, Rest: all})); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Write([]byte("x")); err != nil {
		t.Fatal(err)
	}
	if who, err := hear(c, 300*time.Millisecond); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("while settling: %q, %v; want silence", who, err)
	}
	if s, err := other.filter.Stats(); err != nil || s.Silenced == 0 {
		t.Errorf("silenced %d, %v", s.Silenced, err)
	}
	if who, err := w.greeting(20002, 5*time.Second); who != other.name {
		t.Errorf("a new connection while settling: %q, %v", who, err)
	}
	if err := other.filter.Settle(&all, 0); err != nil {
		t.Fatal(err)
	}
	if who, err := hear(c, 20*time.Second); !errors.Is(err, unix.ECONNRESET) {
		t.Errorf("settled: %q, %v; want a reset", who, err)
	}
}

// The same holds for IPv6, for a host without a socket on the port, and under connection
// tracking. Tracking keeps no entry for the unknown connection.
func TestResetsOfIPv6AreKeptBack(t *testing.T) {
	service := netip.AddrPortFrom(netip.MustParseAddr("fd00:9::100"), port)
	cfg := config(time.Minute)
	cfg.Backstop, cfg.Plan.VIPs = true, partition.Hosts(vip, service.Addr())
	w := newNetwork(t, 2, cfg)
	w.beat(1)
	w.client.run("ip addr add fd00:9::1/64 dev eth0 nodad")
	w.client.run(fmt.Sprintf("ip neigh replace %v lladdr %v dev eth0 nud permanent", service.Addr(), sharedMAC))
	for _, d := range w.directors {
		d.run(fmt.Sprintf("ip addr add %v/128 dev lo nodad", service.Addr()))
		d.run("ip route add fd00:9::/64 dev eth0")
		d.run("ip neigh replace fd00:9::1 lladdr " + w.client.mac("eth0") + " dev eth0 nud permanent")
	}
	knows, other, all := w.directors[0], w.directors[1], partition.FullSet(256)
	other.run("nft add table inet firewall { chain input { type filter hook input priority 0 ; ct state invalid drop ; } ; }")
	must(t, errors.Join(other.filter.Apply(nft.Desired{}), knows.filter.Apply(nft.Desired{Open: all, Rest: all})))
	var ln net.Listener
	knows.do(func() (err error) { ln, err = net.Listen("tcp6", service.String()); return err })
	defer ln.Close()
	var c net.Conn
	w.client.do(func() (err error) { c, err = net.DialTimeout("tcp6", service.String(), 5*time.Second); return err })
	defer c.Close()

	must(t, errors.Join(other.filter.Settle(&all, time.Minute), knows.filter.Apply(nft.Desired{}), other.filter.Apply(nft.Desired{Open: all, Rest: all})))
	_, err := c.Write([]byte("x"))
	must(t, err)
	if who, err := hear(c, 300*time.Millisecond); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("while settling: %q, %v; want silence", who, err)
	}
	if s, err := other.filter.Stats(); err != nil || s.Silenced == 0 {
		t.Errorf("silenced %d, %v", s.Silenced, err)
	}
	other.do(func() error {
		flows, err := netlink.ConntrackTableList(netlink.ConntrackTable, unix.AF_INET6)
		if len(flows) > 0 {
			t.Errorf("tracked: %v", flows)
		}
		return err
	})
	must(t, other.filter.Settle(&all, 0))
	if who, err := hear(c, 20*time.Second); !errors.Is(err, unix.ECONNRESET) {
		t.Errorf("settled: %q, %v; want a reset", who, err)
	}
}

// With IPVS: a connection whose bucket moves to a director that does not know
// it hears nothing while the bucket settles, and a reset after that.
func TestIPVS(t *testing.T) {
	need.IPVS(t, need.Cluster)
	const service = 4343
	cfg := config(time.Minute)
	cfg.Backstop = true
	w := newNetwork(t, 2, cfg)
	w.resolve()
	w.beat(1)
	if err := w.directors[0].try(func() error { return exec.Command("ipvsadm", "-L").Run() }); err != nil {
		t.Skip("no IPVS in this kernel, or no ipvsadm")
	}
	real := &director{host: newHost(t, "r1"), heard: make(map[uint32]int)}
	real.plug(w.sw, "10.9.0.200/24")
	real.do(func() error { return os.WriteFile("/proc/sys/net/ipv4/conf/all/arp_ignore", []byte("1"), 0) })
	real.run("ip addr add 10.9.0.100/32 dev lo")
	for _, d := range w.directors {
		for _, proto := range []string{"-t", "-u"} {
			d.run(fmt.Sprintf("ipvsadm -A %s %v:%d -s rr", proto, vip, service))
			d.run(fmt.Sprintf("ipvsadm -a %s %v:%d -r 10.9.0.200 -g", proto, vip, service))
		}
	}
	saved := port
	port = service
	real.serve()
	port = saved

	d1, d2 := w.directors[0], w.directors[1]
	all := partition.FullSet(cfg.Plan.Buckets)
	share := func(d *director, s partition.Set) {
		t.Helper()
		if err := d.filter.Apply(nft.Desired{Open: s, Rest: s}); err != nil {
			t.Fatal(err)
		}
	}
	share(d2, partition.Set{})
	share(d1, all)
	c, err := w.dial(20001, service, 10*time.Second)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if who, err := hear(c, 10*time.Second); who != "r1" {
		t.Fatalf("%q, %v", who, err)
	}
	if err := d2.filter.Settle(&all, time.Minute); err != nil {
		t.Fatal(err)
	}
	share(d1, partition.Set{})
	share(d2, all)
	if _, err := c.Write([]byte("x")); err != nil {
		t.Fatal(err)
	}
	for end := time.Now().Add(10 * time.Second); ; time.Sleep(10 * time.Millisecond) {
		if s, err := d2.filter.Stats(); err != nil || s.Silenced > 0 {
			break
		}
		if time.Now().After(end) {
			t.Fatal("nothing was silenced")
		}
	}
	var timeout net.Error
	if who, err := hear(c, 300*time.Millisecond); !errors.As(err, &timeout) || !timeout.Timeout() {
		t.Fatalf("while settling: %q, %v; want silence", who, err)
	}
	share(d2, partition.Set{})
	share(d1, all)
	if who, err := hear(c, 20*time.Second); who != "r1" {
		t.Fatalf("back on the director that knows it: %q, %v", who, err)
	}
	if err := d2.filter.Settle(&all, 0); err != nil {
		t.Fatal(err)
	}
	share(d1, partition.Set{})
	share(d2, all)
	if _, err := c.Write([]byte("x")); err != nil {
		t.Fatal(err)
	}
	if who, err := hear(c, 20*time.Second); !errors.Is(err, unix.ECONNRESET) {
		t.Errorf("settled: %q, %v; want a reset", who, err)
	}
}
