package main

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"saru/internal/seal"
	"saru/test/need"
	"saru/test/released"
)

// startDelayLimit is for how long packets without the key may keep a starting director out.
const startDelayLimit = 15 * time.Second

// useKeys gives the director a key file of its own, with these lines.
func (n *node) useKeys(lines ...string) {
	n.Helper()
	path := n.dir + "/" + n.name + ".key"
	if _, err := os.Stat(path); err != nil {
		n.editOwnConfig(n.dir+"/key", path)
	}
	n.must(os.WriteFile(path, []byte(strings.Join(lines, "\n")+"\n"), 0o600))
}

func (l *lab) clusterKey() string {
	b, err := os.ReadFile(l.dir + "/key")
	l.must(err)
	return strings.TrimSpace(string(b))
}

// checkStaysOut checks for a while that the director opens no bucket.
func (n *node) checkStaysOut(d time.Duration) {
	n.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
		if st, err := n.status(); err == nil && st.Share.OpenBuckets > 0 {
			n.Fatalf("%s has opened %d buckets", n.name, st.Share.OpenBuckets)
		}
	}
}

// The newcomer stays out beyond the limit for strangers, both sides say why, and the newcomer
// takes over when the cluster is gone.
func TestForeignDirectorStaysOutBesideListedCluster(t *testing.T) {
	need.Long(t)
	t.Parallel()
	newKey := func(n *node) { n.useKeys(seal.NewKey()) }
	for name, c := range map[string]struct {
		mode, cause, remedy string
		change              func(newcomer *node)
	}{
		"key in mode flood":   {"flood", "another key", "copy the file", newKey},
		"key in mode forward": {"forward", "another key", "copy the file", newKey},
		"key in mode auto":    {"auto", "another key", "copy the file", newKey},
		"key in mode single":  {"single", "another key", "copy the file", newKey},
		"key on a cluster network": {"flood", "another key", "copy the file", func(n *node) {
			n.addClusterNetwork()
			newKey(n)
		}},
		"a rotation without its first round": {"flood", "another key", "copy the file", func(n *node) {
			n.useKeys(seal.NewKey(), n.clusterKey(), "seed "+n.clusterKey())
			// With a ping node that answers, a peer that does not answer counts as a replay.
			n.editOwnConfig("[cluster]", "[cluster]\nping = ['10.9.0.2']")
		}},
		"cluster name and MAC": {"flood", "another cluster.name", "copy the value of cluster.name", func(n *node) {
			n.editOwnConfig(`name = "lab"`, `name = "lob"`)
			n.editOwnConfig("[share]", "[share]\nmac = '02:73:00:00:00:09'")
		}},
		"share id": {"flood", "another share.id", "copy the value of share.id", func(n *node) { n.editOwnConfig("[share]", "[share]\nid = 2") }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newLab(t, 2, "")
			l.editConfig("[share]", fmt.Sprintf("[share]\nmode = %q", c.mode))
			d1, d2 := l.nodes[0], l.nodes[1]
			c.change(d2)
			d1.start()
			l.awaitBuckets("one serves", l.sharedBy(1))
			d2.start()
			// The newcomer's turn would have come in this time.
			d2.checkStaysOut(2 * startDelayLimit)
			d2.await(hasProblem("foreign_cluster", d2.name))
			d2.awaitExit("health", 1, c.remedy)
			d1.awaitExit("health", 1, c.cause)
			l.awaitBuckets("the first goes on", func(open map[string]int) bool { return open["d1"] == 256 })
			d1.kill()
			l.awaitBuckets("the newcomer takes over", l.sharedBy(1))
		})
	}
}

func TestDirectorRestartedWithNewKeyStaysOutUntilCorrected(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := newLab(t, 3, "")
	l.start()
	d1, d2, d3 := l.nodes[0], l.nodes[1], l.nodes[2]
	stop := l.startTraffic()
	l.stopCleanly(d1)
	d1.useKeys(seal.NewKey())
	d1.start()
	d1.checkStaysOut(startDelayLimit + 2*time.Second)
	d3.awaitExit("health", 1, "10.9.0.2 runs with another key")
	d2.kill()
	l.awaitBuckets("the cluster fails over", func(open map[string]int) bool { return open["d3"] == 256 })
	d1.checkStaysOut(8 * time.Second)
	l.stopCleanly(d1)
	// A further key, as in the first round of a rotation, is no difference.
	d1.useKeys(l.clusterKey(), seal.NewKey())
	d1.start()
	d2.start()
	l.awaitBuckets("all share", l.sharedBy(3))
	stop()
	l.checkNoDuplicates()
	d3.awaitExit("health", 0, "")
}

func TestForeignDirectorStaysOutBesideOlderRelease(t *testing.T) {
	need.Long(t)
	t.Parallel()
	released.ForEach(t, func(t *testing.T, r released.Release) {
		t.Parallel()
		saru := released.Binaries(t, r).Saru
		l := newLab(t, 2, "")
		old, newcomer := l.nodes[1], l.nodes[0]
		old.editOwnConfig("[share]", "[share]\nbackend = 'nftables'")
		old.startWith(nil, "sh", "-c", `shift; exec "$0" "$@"`, saru)
		l.awaitBuckets("the older one serves", l.sharedBy(1))
		newcomer.useKeys(seal.NewKey())
		newcomer.start()
		newcomer.checkStaysOut(startDelayLimit + 8*time.Second)
		newcomer.await(hasProblem("foreign_cluster", newcomer.name))
	})
}

// This happens when 'saru init' is run on each director.
func TestOneOfThreeDirectorsWithOwnKeysServes(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := newLab(t, 3, "")
	for _, n := range l.nodes {
		n.useKeys(seal.NewKey())
	}
	l.startEach()
	l.awaitBuckets("one serves", l.sharedBy(1))
	for end := time.Now().Add(startDelayLimit); time.Now().Before(end); time.Sleep(time.Second) {
		l.awaitBuckets("only one serves", l.sharedBy(1))
	}
}

func TestTwoClustersThatAcceptTheSameClientsAreNotHealthy(t *testing.T) {
	t.Parallel()
	l := newLab(t, 2, "")
	d2 := l.nodes[1]
	d2.useKeys(seal.NewKey())
	l.addBridge("br1")
	l.run(l.switchNS, "ip link set d2 master br1")
	l.startEach()
	bothServe := func(open map[string]int) bool { return open["d1"] == 256 && open["d2"] == 256 }
	l.awaitBuckets("each serves alone", bothServe)
	l.run(l.switchNS, "ip link set d2 master br0")
	for _, n := range l.nodes {
		n.awaitExit("health", 2, "two clusters accept")
	}
	l.awaitBuckets("neither was closed by a host without its key", bothServe)
}

// A host without the key sends what a foreign cluster would send, from the address of a listed
// director that is down: frames, datagrams and claims of the virtual address.
func TestPacketsWithoutKeyOnlyDelayAStart(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := newLab(t, 1, "")
	d1 := l.nodes[0]
	stranger := l.newNS()
	l.plug(stranger, "br0", "stranger", "10.9.0.4")
	keys, err := seal.ParseKeyring([]byte(seal.NewKey()))
	l.must(err)
	sealer := seal.NewSealer(keys, "heartbeat")
	mac := net.HardwareAddr{2, 0, 0, 0, 0, 0x77}
	ctx, cancel := context.WithCancel(t.Context())
	l.goUntilCleanup(cancel, func() {
		// A packet that is lost while a director is down does not matter.
		_ = inNamespace(stranger, func() error {
			udp, err := net.ListenUDP("udp4", &net.UDPAddr{Port: 7947})
			if err != nil {
				return err
			}
			defer udp.Close()
			for ; ctx.Err() == nil; time.Sleep(200 * time.Millisecond) {
				sealed, _ := sealer.Seal(nil, make([]byte, 100))
				for _, n := range l.nodes {
					_, _ = udp.WriteToUDPAddrPort(sealed, netip.AddrPortFrom(netip.MustParseAddr(n.addr), 7947))
				}
				_ = sendFrame(append(append(append([]byte{2, 0, 0x5e, 0, 1, 1}, mac...), 0x88, 0xb5), sealed...))
				_ = claimAddress(netip.MustParseAddr("10.9.0.100"), mac)
			}
			return nil
		})
	})
	d1.start()
	d1.awaitStatusText("another key")
	l.awaitBuckets("a lone director starts", l.sharedBy(1))
	d1.awaitWarning("joining anyway")
	if log, _ := os.ReadFile(d1.conf + ".log"); strings.Contains(string(log), "stays out") {
		t.Error("packets were taken for a foreign director")
	}
}

// Even a host that runs at a listed address, and answers for the virtual address, keeps out no
// director that has a peer.
func TestForeignHostDoesNotKeepOutDirectorsWithAPeer(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := newLab(t, 3, "")
	d1, d2, foreign := l.nodes[0], l.nodes[1], l.nodes[2]
	foreign.useKeys(seal.NewKey())
	foreign.start()
	l.awaitBuckets("the foreign host serves", l.sharedBy(1))
	d1.start()
	d2.start()
	l.awaitBuckets("the cluster starts", func(open map[string]int) bool { return open["d1"] == 128 && open["d2"] == 128 })
	for _, n := range l.nodes {
		n.awaitHealth(2, failsClientsBy("foreign_director"))
	}
	d1.kill()
	l.awaitBuckets("the cluster fails over", func(open map[string]int) bool { return open["d2"] == 256 })
}
