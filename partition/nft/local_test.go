package nft_test

import (
	"net"
	"testing"
	"time"

	"saru/partition"
	"saru/partition/nft"
)

// The first SYN meets a moving bucket, which then opens here and moves on.
func TestLocalConnectionGoesOnAlthoughItsFirstSYNWasRefused(t *testing.T) {
	cfg := testConfig(time.Minute)
	cfg.Local = true
	w := newNetwork(t, 1, cfg)
	w.pinSharedMAC()
	w.renewLeases(1)
	d := w.directors[0]
	apply := func(open partition.Set) {
		if err := d.filter.Apply(nft.Desired{Open: open, Rest: d.owns}); err != nil {
			t.Fatal(err)
		}
	}
	apply(partition.Set{})
	if who, err := w.askName(20001, 300*time.Millisecond); err == nil {
		t.Errorf("a moving bucket admits a new connection: %q", who)
	}
	if got := w.awaitCopies([]uint32{w.send(20001, 64)}, 200*time.Millisecond); got[0][0] != 0 {
		t.Error("a moving bucket admits UDP")
	}
	if got := w.ping(1); got[0] != 0 {
		t.Error("a moving bucket admits an echo request")
	}

	apply(d.owns)
	c, err := w.dial(20001, port, 5*time.Second)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if who, err := readName(c, 5*time.Second); who != d.name {
		t.Fatalf("%q, %v", who, err)
	}
	apply(partition.Set{})
	if _, err := c.Write([]byte("x")); err != nil {
		t.Fatal(err)
	}
	if who, err := readName(c, 5*time.Second); who != d.name {
		t.Errorf("after the move: %q, %v", who, err)
	}
}

// Sixteen directors, of which all keep connections in every bucket, need the most routes.
func TestForwarderHoldsRoutesToAllDirectorsThatKeepConnections(t *testing.T) {
	sw, d := newHost(t, "switch"), newHost(t, "d1")
	sw.run("ip link add br0 type bridge")
	d.plug(sw, "10.9.0.2/24")
	cfg := testConfig(time.Minute)
	cfg.MAC, _ = net.ParseMAC(d.mac("eth0"))
	cfg.Local = true
	routes := nft.Routes{AlsoRest: map[int][]nft.MAC{}}
	for i := range byte(15) {
		routes.All = append(routes.All, nft.MAC{2, 0, 0, 0, 0, i})
	}
	for b := range cfg.Plan.Buckets {
		routes.AlsoRest[b] = routes.All
	}
	d.do(func() error {
		f, err := nft.OpenForwarder(cfg)
		if err != nil {
			return err
		}
		defer f.Close()
		if err := f.Set(routes); err != nil {
			return err
		}
		isIntact, err := f.Intact()
		if !isIntact {
			t.Error("the table is not as it was written")
		}
		return err
	})
}
