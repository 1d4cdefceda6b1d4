package main

import (
	"fmt"
	"net/netip"
	"syscall"
	"testing"
	"time"

	"saru/internal/daemon/control"
	"saru/internal/interdaemon/ownership"
	"saru/internal/saru/api"
)

// One configuration has two shares on one LAN. Each is divided among both directors, the
// status shows both, and a request about one share reaches that share.
func TestTwoSharesAreServedByOneProcess(t *testing.T) {
	for _, mode := range []string{"flood", "forward"} {
		t.Run(mode, func(t *testing.T) { testTwoShares(t, mode) })
	}
}

func testTwoShares(t *testing.T, mode string) {
	l := newLab(t, 2, "")
	l.editConfig("[share]", "[share]\nmode = \""+mode+"\"")
	l.editConfig("[share]", "[[share]]\nmode = \""+mode+"\"\nid = 7\naddresses = [\"10.9.0.107\"]\ninterface = \"eth0\"\ntarget = \"local\"\nsense = \"src-addr,src-port\"\n[[share]]")
	client := l.newNS()
	l.plug(client, "br0", "client", "10.9.0.1")
	l.start()
	all := func(want int) {
		t.Helper()
		l.eventually("both shares are whole", func() string {
			sum := map[int]int{}
			for _, n := range l.nodes {
				if n.cmd == nil {
					continue
				}
				st, err := n.status()
				if err != nil {
					return err.Error()
				}
				for _, s := range st.Shares {
					if s.State != "ready" || s.Share.OpenBuckets == 0 {
						return n.name + " is " + s.State
					}
					sum[s.Share.ID] += s.Share.OpenBuckets
				}
			}
			if len(sum) != 2 || sum[1] != want || sum[7] != want {
				return "not whole"
			}
			return ""
		})
	}
	all(256)
	servers := l.startNameServers("tcp4", ":80")
	defer servers.close()
	for _, vip := range []string{"10.9.0.100:80", "10.9.0.107:80"} {
		if by := l.countAnswers(client, "tcp4", "10.9.0.1", vip, 30000, 30029); len(by) != 2 {
			t.Errorf("%s answered by %v, want both", vip, by)
		}
	}
	e, err := l.nodes[1].explain("tcp", "10.9.0.1:31000", "10.9.0.107:80")
	l.must(err)
	if by := l.countAnswers(client, "tcp4", "10.9.0.1", "10.9.0.107:80", 31000, 31000); by[e.Owner] != 1 || e.Sense != "src-addr,src-port" {
		t.Errorf("answered by %v, explained as %+v", by, e)
	}
	d1, d2 := l.nodes[0], l.nodes[1]
	var report ownership.Report
	l.must(control.NewClient(l.dir+"/"+d1.name+".sock").Get(t.Context(), "/ownership", &report))
	if len(report.OtherShares) != 1 || !report.OtherShares[0].Plan.IsVIP(netip.MustParseAddr("10.9.0.107")) {
		t.Errorf("syncd is told of %d shares beside the first: %+v", len(report.OtherShares), report)
	}
	if out, err := d1.saru("drain"); err != nil {
		t.Errorf("drain: %v: %s", err, out)
	}
	st, err := d1.status()
	l.must(err)
	for _, s := range st.Shares {
		if s.Share.OpenBuckets != 0 {
			t.Errorf("%d buckets of share %d are left after a drain", s.Share.OpenBuckets, s.Share.ID)
		}
	}
	out, err := d2.saru("status")
	l.must(err)
	t.Log("\n" + out)
	if st, err := d2.status(); err != nil || len(st.RejectedPeers) > 0 {
		t.Errorf("the shares take each other for foreigners: %+v, %v", st, err)
	}
	for _, n := range l.nodes {
		n.signal(syscall.SIGTERM)
		if code := n.wait(); code != 0 {
			t.Errorf("%s: exit status %d", n.name, code)
		}
		l.checkKernelIsClean(n)
		if left := l.run(n.ns, "nft list tables") + l.run(n.ns, "tc filter show dev eth0 ingress"); left != "" {
			t.Errorf("%s left %s", n.name, left)
		}
	}
}

// The interface of one share is deleted and recreated. The other share, on another LAN, goes
// on serving.
func TestShareRestartLeavesOtherSharesRunning(t *testing.T) {
	l := newLab(t, 1, "")
	d := l.nodes[0]
	l.addBridge("br1")
	l.plugInside(d.ns, "eth1", "far", "10.10.0.2")
	l.editConfig("[share]", "[[share]]\nid = 7\naddresses = [\"10.10.0.107\"]\ninterface = \"eth1\"\ntarget = \"local\"\n[[share]]")
	l.start()
	share := func(socket string) (st api.Status) {
		t.Helper()
		l.eventually(socket+" serves", func() string {
			st = api.Status{}
			if err := control.NewClient(l.dir+"/"+socket).Get(t.Context(), "/status", &st); err != nil || st.Share.OpenBuckets != 256 {
				return fmt.Sprintf("%d buckets, %v", st.Share.OpenBuckets, err)
			}
			return ""
		})
		return st
	}
	first, other := share("d1.sock"), share("d1.sock.7")
	for deadline := time.Now().Add(pace.timeout); other.Engine.LastHeartbeatNumber <= 2*first.Engine.LastHeartbeatNumber && time.Now().Before(deadline); other = share("d1.sock.7") {
		// A high heartbeat number makes a restart of the other share visible.
		time.Sleep(pace.pollInterval)
	}
	l.run(d.ns, "ip link del eth0")
	l.plug(d.ns, "br0", d.name, d.addr)
	l.eventually("the first share started again", func() string {
		if now := share("d1.sock"); now.Engine.LastHeartbeatNumber >= other.Engine.LastHeartbeatNumber {
			return "it goes on"
		}
		return ""
	})
	if now := share("d1.sock.7"); now.Engine.LastHeartbeatNumber < other.Engine.LastHeartbeatNumber {
		t.Errorf("the other share started again, too: heartbeat %d, was %d", now.Engine.LastHeartbeatNumber, other.Engine.LastHeartbeatNumber)
	}
}
