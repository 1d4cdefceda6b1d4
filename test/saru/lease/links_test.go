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

	"saru/test/need"
)

// One of two directors loses its carrier, and the other takes all buckets. With a ping node
// the same happens when a director hears nothing, or no longer reaches the ping node.
func TestDirectorWithBrokenLinkLosesShare(t *testing.T) {
	l := newLab(t, 2, "")
	d1 := l.nodes[0]
	for _, n := range l.nodes {
		b, err := os.ReadFile(n.conf)
		l.must(err)
		l.must(os.WriteFile(n.conf, bytes.Replace(b, []byte("[share]"), []byte("ping = [\"10.9.0.1\"]\n[share]"), 1), 0o600))
		n.start()
	}
	l.awaitBuckets("two share", l.sharedBy(2))
	stop := l.startTraffic()
	defer stop()
	mark := time.Now()
	d1.setLink(false)
	l.awaitBuckets("the other has all", func(open map[string]int) bool { return open["d2"] == 256 && open["d1"] == 0 })
	l.logTraffic("cable pulled", mark)
	mark = time.Now()
	d1.setLink(true)
	l.awaitBuckets("two share again", l.sharedBy(2))
	l.logTraffic("cable back", mark)

	// d1 still sends, but hears nothing.
	mark = time.Now()
	l.must(inNamespace(d1.ns, func() error {
		return exec.Command("nft", "add table netdev deaf; add chain netdev deaf in { type filter hook ingress device eth0 priority -500; policy drop; }").Run()
	}))
	l.awaitBuckets("the hearing one has all", func(open map[string]int) bool { return open["d2"] == 256 })
	l.logTraffic("deaf", mark)
	l.checkNoDuplicates()

	// d1 has concluded that it is alone. After the repair both directors accept until the
	// first heartbeat is handled, as docs/internals/protocol.md describes for quorum lan.
	mark = time.Now()
	l.must(inNamespace(d1.ns, func() error { return exec.Command("nft", "delete table netdev deaf").Run() }))
	time.Sleep(500 * time.Millisecond)
	l.awaitBuckets("two share once more", l.sharedBy(2))
	l.logTraffic("hears again", mark)

	// d1 no longer reaches the ping node that d2 reaches.
	mark = time.Now()
	l.must(inNamespace(d1.ns, func() error {
		return exec.Command("nft", "add table inet blind; add chain inet blind in { type filter hook input priority -500; }; add rule inet blind in icmp type echo-reply drop").Run()
	}))
	l.awaitBuckets("who reaches more has all", func(open map[string]int) bool { return open["d2"] == 256 && open["d1"] == 0 })
	l.logTraffic("ping node out of reach", mark)
	stop()
	first, last, n := l.duplicates()
	t.Logf("%d datagrams were accepted twice at the healing, within %v", n, last.Sub(first))
	if n > 0 && last.Sub(first) > 500*time.Millisecond {
		t.Errorf("two acceptors for %v after the healing", last.Sub(first))
	}
}

// The LAN splits into two halves, each with a director and clients. Under quorum lan each
// director serves all clients of its half. When the halves are joined, both accept until a
// heartbeat has passed between them and was handled. Then one director has closed, and the
// conflict is counted.
func TestSplitLANServesBothHalvesAndHeals(t *testing.T) {
	need.Quick(t)
	l := newLab(t, 2, "")
	d1, d2 := l.nodes[0], l.nodes[1]
	l.addBridge("br1")
	trunk := func(up bool) {
		l.must(inNamespace(l.switchNS, func() error {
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
	l.must(inNamespace(l.switchNS, func() error {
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
	l.awaitBuckets("two share", l.sharedBy(2))
	stop := l.startTraffic()
	defer stop()
	stopFar := l.startClient("far", "br1", "10.9.0.12")
	defer stopFar()
	time.Sleep(2 * pace.lease)

	mark := time.Now()
	trunk(false)
	l.awaitBuckets("each half has all", func(open map[string]int) bool { return open["d1"] == 256 && open["d2"] == 256 })
	l.checkFailoverGap("the split", mark)
	l.checkNoDuplicates()
	time.Sleep(pace.lease)

	mark = time.Now()
	trunk(true)
	l.awaitBuckets("two share again", l.sharedBy(2))
	l.checkFailoverGap("healed", mark)
	stop()
	stopFar()
	first, last, n := l.duplicates()
	both := last.Sub(first)
	// It takes one interval until a heartbeat passes, and one until the loser has closed. On a
	// busy machine the delay of the ticks is added.
	may := pace.lease / 3
	var conflicts uint64
	for _, d := range l.nodes {
		st, err := d.status()
		l.must(err)
		may += time.Duration(st.Engine.MaxTickDelayMS * float64(time.Millisecond))
		conflicts += st.ProtocolStats.Conflicts
	}
	t.Logf("%d datagrams were accepted twice at the healing, within %v; the bound is %v, and %d conflicts were counted", n, both, may, conflicts)
	if n > 0 && both > may {
		t.Errorf("two acceptors for %v after the healing; the bound is %v", both, may)
	}
	if n > 0 && conflicts == 0 {
		t.Error("nobody counted the conflict")
	}
}

// A director's interface is deleted and recreated, and gets its address a moment later, as
// when networking is restarted. The director regains its share, and as the master it answers
// ARP for the virtual address.
func TestDirectorRejoinsOnRecreatedInterface(t *testing.T) {
	for _, mode := range []string{"flood", "forward"} {
		t.Run(mode, func(t *testing.T) {
			l := newLab(t, 2, "")
			l.editConfig("[share]", fmt.Sprintf("[share]\nmode = %q", mode))
			d1, d2, client := l.nodes[0], l.nodes[1], l.newNS()
			l.plug(client, "br0", "client", "10.9.0.1")
			l.start()
			servers := l.startNameServers("tcp4", ":80")
			defer servers.close()
			// The interface flaps.
			for range 5 {
				l.run(d1.ns, "ip link del eth0")
				l.plug(d1.ns, "br0", d1.name, d1.addr)
				time.Sleep(pace.pollInterval)
			}
			l.run(d1.ns, "ip link del eth0")
			l.awaitBuckets("the other has all", func(open map[string]int) bool { return open["d2"] == 256 })
			l.plug(d1.ns, "br0", d1.name, "192.0.2.9")
			time.Sleep(time.Second)
			l.run(d1.ns, "ip addr add 10.9.0.2/24 dev eth0")
			l.awaitBuckets("both share again", l.sharedBy(2))
			l.stopCleanly(d2)
			l.awaitBuckets("it has all", l.sharedBy(1))
			l.run(client, "ip neigh flush dev eth0")
			if by := l.countAnswers(client, "tcp4", "10.9.0.1", "10.9.0.100:80", 30000, 30009); by["d1"] != 10 {
				t.Errorf("answered by %v", by)
			}
			l.stopCleanly(d1)
			l.checkKernelIsClean(d1)
		})
	}
}
