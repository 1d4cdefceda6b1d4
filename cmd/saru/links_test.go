package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
)

// Of two directors, the one without carrier stops and the other has all; with
// a ping node, so has the survivor of one that hears nothing.
func TestTwoDirectorsAndLinks(t *testing.T) {
	l := newLab(t, 2, "")
	d1 := l.nodes[0]
	for _, n := range l.nodes {
		b, err := os.ReadFile(n.conf)
		l.must(err)
		l.must(os.WriteFile(n.conf, bytes.Replace(b, []byte("[share]"), []byte("ping = [\"10.9.0.1\"]\n[share]"), 1), 0o600))
		n.start()
	}
	l.until("two share", l.shared(2))
	stop := l.traffic()
	defer stop()
	mark := time.Now()
	d1.setLink(false)
	l.until("the other has all", func(open map[string]int) bool { return open["d2"] == 256 && open["d1"] == 0 })
	l.report("cable pulled", mark)
	mark = time.Now()
	d1.setLink(true)
	l.until("two share again", l.shared(2))
	l.report("cable back", mark)

	// d1 sends and hears nothing.
	mark = time.Now()
	l.must(in(d1.ns, func() error {
		return exec.Command("nft", "add table netdev deaf; add chain netdev deaf in { type filter hook ingress device eth0 priority -500; policy drop; }").Run()
	}))
	l.until("the hearing one has all", func(open map[string]int) bool { return open["d2"] == 256 })
	l.report("deaf", mark)
	l.neverTwice()

	// It has concluded that it is alone. Until the first heartbeat after the
	// healing is acted on both accept, as docs/protocol.md says of lan.
	mark = time.Now()
	l.must(in(d1.ns, func() error { return exec.Command("nft", "delete table netdev deaf").Run() }))
	time.Sleep(500 * time.Millisecond)
	l.until("two share once more", l.shared(2))
	l.report("hears again", mark)

	// d1 no longer reaches the ping node that d2 reaches.
	mark = time.Now()
	l.must(in(d1.ns, func() error {
		return exec.Command("nft", "add table inet blind; add chain inet blind in { type filter hook input priority -500; }; add rule inet blind in icmp type echo-reply drop").Run()
	}))
	l.until("who reaches more has all", func(open map[string]int) bool { return open["d2"] == 256 && open["d1"] == 0 })
	l.report("ping node out of reach", mark)
	stop()
	first, last, n := l.twice()
	t.Logf("%d datagrams were accepted twice at the healing, within %v", n, last.Sub(first))
	if n > 0 && last.Sub(first) > 500*time.Millisecond {
		t.Errorf("two acceptors for %v after the healing", last.Sub(first))
	}
}

// A LAN in two halves, each with a director and clients: under quorum "lan"
// each half serves all of its own. When they grow together again both accept
// until a heartbeat has passed between them and was acted on, which is counted;
// then one of them has closed.
func TestSplitAndHeal(t *testing.T) {
	l := newLab(t, 2, "")
	d1, d2 := l.nodes[0], l.nodes[1]
	l.bridge("br1")
	trunk := func(up bool) {
		l.must(in(l.sw, func() error {
			port, err := netlink.LinkByName("trunk")
			if err != nil {
				return err
			}
			if up {
				return netlink.LinkSetUp(port)
			}
			return netlink.LinkSetDown(port)
		}))
	}
	l.must(in(l.sw, func() error {
		pair := &netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "trunk"}, PeerName: "trunk1"}
		if err := netlink.LinkAdd(pair); err != nil {
			return err
		}
		for port, bridge := range map[string]string{"trunk": "br0", "trunk1": "br1", "d2": "br1"} {
			p, err := netlink.LinkByName(port)
			if err != nil {
				return err
			}
			b, err := netlink.LinkByName(bridge)
			if err != nil {
				return err
			}
			if err := errors.Join(netlink.LinkSetMaster(p, b), netlink.LinkSetUp(p)); err != nil {
				return err
			}
		}
		return nil
	}))
	d1.start()
	d2.start()
	l.until("two share", l.shared(2))
	stop := l.traffic()
	defer stop()
	stopFar := l.client("far", "br1", "10.9.0.12")
	defer stopFar()
	time.Sleep(2 * pace.lease)

	mark := time.Now()
	trunk(false)
	l.until("each half has all", func(open map[string]int) bool { return open["d1"] == 256 && open["d2"] == 256 })
	l.soon("the split", mark)
	l.neverTwice()
	time.Sleep(pace.lease)

	mark = time.Now()
	trunk(true)
	l.until("two share again", l.shared(2))
	l.soon("healed", mark)
	stop()
	stopFar()
	first, last, n := l.twice()
	both := last.Sub(first)
	// One interval until a heartbeat passes, one until the loser has closed; a
	// busy machine needs its ticks' lateness more.
	may := pace.lease / 3
	var conflicts uint64
	for _, d := range l.nodes {
		st, err := d.status()
		l.must(err)
		may += time.Duration(st.Engine.WorstTickMS * float64(time.Millisecond))
		conflicts += st.Protocol.Conflicts
	}
	t.Logf("%d datagrams were accepted twice at the healing, within %v; the bound is %v, and %d conflicts were counted", n, both, may, conflicts)
	if n > 0 && both > may {
		t.Errorf("two acceptors for %v after the healing; the bound is %v", both, may)
	}
	if n > 0 && conflicts == 0 {
		t.Error("nobody counted the conflict")
	}
}

// A director's interface is deleted and made again, with its address a moment later,
// as when networking is restarted. The director has its share again, and when it is
// the master, hosts on the LAN find the virtual address.
func TestInterfaceIsMadeAgain(t *testing.T) {
	for _, mode := range []string{"flood", "forward"} {
		t.Run(mode, func(t *testing.T) {
			l := newLab(t, 2, "")
			l.edit("[share]", fmt.Sprintf("[share]\nmode = %q", mode))
			d1, d2, client := l.nodes[0], l.nodes[1], l.newNS()
			l.plug(client, "br0", "client", "10.9.0.1")
			l.start()
			servers := l.greet("tcp4", ":80")
			defer servers.close()
			for range 5 { // it flaps
				l.run(d1.ns, "ip link del eth0")
				l.plug(d1.ns, "br0", d1.name, d1.addr)
				time.Sleep(pace.look)
			}
			l.run(d1.ns, "ip link del eth0")
			l.until("the other has all", func(open map[string]int) bool { return open["d2"] == 256 })
			l.plug(d1.ns, "br0", d1.name, "192.0.2.9")
			time.Sleep(time.Second)
			l.run(d1.ns, "ip addr add 10.9.0.2/24 dev eth0")
			l.until("both share again", l.shared(2))
			l.leave(d2)
			l.until("it has all", l.shared(1))
			l.run(client, "ip neigh flush dev eth0")
			if by := l.answers(client, "tcp4", "10.9.0.1", "10.9.0.100:80", 30000, 30009); by["d1"] != 10 {
				t.Errorf("answered by %v", by)
			}
			l.leave(d1)
			l.clean(d1)
		})
	}
}
