package lease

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
	"saru/test/lib/need"
	"saru/test/lib/released"
	"saru/test/lib/sarulab"
)

// startDelayLimit is for how long packets without the key may keep a starting director out.
const startDelayLimit = 15 * time.Second

// useKeys gives the director a key file of its own, with these lines.
func useKeys(n *sarulab.Node, lines ...string) {
	n.Helper()
	path := n.Dir + "/" + n.Name + ".key"
	if _, err := os.Stat(path); err != nil {
		n.EditOwnConfig(n.Dir+"/key", path)
	}
	n.Must(os.WriteFile(path, []byte(strings.Join(lines, "\n")+"\n"), 0o600))
}

// checkStaysOut checks for a while that the director opens no bucket.
func checkStaysOut(n *sarulab.Node, d time.Duration) {
	n.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
		if st, err := n.Status(); err == nil && st.Share.OpenBuckets > 0 {
			n.Fatalf("%s has opened %d buckets", n.Name, st.Share.OpenBuckets)
		}
	}
}

// The newcomer stays out beyond the limit for strangers, both sides say why, and the newcomer
// takes over when the cluster is gone.
func TestForeignDirectorStaysOutBesideListedCluster(t *testing.T) {
	need.Long(t)
	t.Parallel()
	newKey := func(n *sarulab.Node) { useKeys(n, seal.NewKey()) }
	for name, c := range map[string]struct {
		mode, cause, remedy string
		change              func(newcomer *sarulab.Node)
	}{
		"key in mode flood":   {"flood", "another key", "copy the file", newKey},
		"key in mode forward": {"forward", "another key", "copy the file", newKey},
		"key in mode single":  {"single", "another key", "copy the file", newKey},
		"key on a cluster network": {"flood", "another key", "copy the file", func(n *sarulab.Node) {
			n.AddClusterNetwork()
			newKey(n)
		}},
		"a rotation without its first round": {"flood", "another key", "copy the file", func(n *sarulab.Node) {
			useKeys(n, seal.NewKey(), n.ClusterKey(), "seed "+n.ClusterKey())
			// With a ping node that answers, a peer that does not answer counts as a replay.
			n.EditOwnConfig("[cluster]", "[cluster]\nping = ['10.9.0.2']")
		}},
		"cluster name and MAC": {"flood", "another cluster.name", "copy the value of cluster.name", func(n *sarulab.Node) {
			n.EditOwnConfig(`name = "lab"`, `name = "lob"`)
			n.EditOwnConfig("[share]", "[share]\nmac = '02:73:00:00:00:09'")
		}},
		"share id": {"flood", "another share.id", "copy the value of share.id", func(n *sarulab.Node) { n.EditOwnConfig("[share]", "[share]\nid = 2") }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := sarulab.New(t, 2, "")
			l.EditConfig("[share]", fmt.Sprintf("[share]\nmode = %q", c.mode))
			d1, d2 := l.Nodes[0], l.Nodes[1]
			c.change(d2)
			d1.Start()
			l.AwaitBuckets("one serves", l.SharedBy(1))
			d2.Start()
			// The newcomer's turn would have come in this time.
			checkStaysOut(d2, 2*startDelayLimit)
			d2.Await(sarulab.HasProblem("foreign_cluster", d2.Name))
			d2.AwaitExit("health", 1, c.remedy)
			d1.AwaitExit("health", 1, c.cause)
			l.AwaitBuckets("the first goes on", func(open map[string]int) bool { return open["d1"] == 256 })
			d1.Kill()
			l.AwaitBuckets("the newcomer takes over", l.SharedBy(1))
		})
	}
}

func TestDirectorRestartedWithNewKeyStaysOutUntilCorrected(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := sarulab.New(t, 3, "")
	l.Start()
	d1, d2, d3 := l.Nodes[0], l.Nodes[1], l.Nodes[2]
	stop := l.StartTraffic()
	l.StopCleanly(d1)
	useKeys(d1, seal.NewKey())
	d1.Start()
	checkStaysOut(d1, startDelayLimit+2*time.Second)
	d3.AwaitExit("health", 1, "10.9.0.2 runs with another key")
	d2.Kill()
	l.AwaitBuckets("the cluster fails over", func(open map[string]int) bool { return open["d3"] == 256 })
	checkStaysOut(d1, 8*time.Second)
	l.StopCleanly(d1)
	// A further key, as in the first round of a rotation, is no difference.
	useKeys(d1, l.ClusterKey(), seal.NewKey())
	d1.Start()
	d2.Start()
	l.AwaitBuckets("all share", l.SharedBy(3))
	stop()
	l.CheckNoDuplicates()
	d3.AwaitExit("health", 0, "")
}

func TestForeignDirectorStaysOutBesideRelease(t *testing.T) {
	need.Long(t)
	t.Parallel()
	saru := released.Binaries(t, released.Newest).Saru
	l := sarulab.New(t, 2, "")
	old, newcomer := l.Nodes[1], l.Nodes[0]
	old.StartProgram(saru)
	l.AwaitBuckets("the older one serves", l.SharedBy(1))
	useKeys(newcomer, seal.NewKey())
	newcomer.Start()
	checkStaysOut(newcomer, startDelayLimit+8*time.Second)
	newcomer.Await(sarulab.HasProblem("foreign_cluster", newcomer.Name))
}

// This happens when 'saru init' is run on each director.
func TestOneOfThreeDirectorsWithOwnKeysServes(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := sarulab.New(t, 3, "")
	for _, n := range l.Nodes {
		useKeys(n, seal.NewKey())
	}
	l.StartEach()
	l.AwaitBuckets("one serves", l.SharedBy(1))
	for end := time.Now().Add(startDelayLimit); time.Now().Before(end); time.Sleep(time.Second) {
		l.AwaitBuckets("only one serves", l.SharedBy(1))
	}
}

func TestTwoClustersThatAcceptTheSameClientsAreNotHealthy(t *testing.T) {
	t.Parallel()
	l := sarulab.New(t, 2, "")
	d2 := l.Nodes[1]
	useKeys(d2, seal.NewKey())
	l.AddBridge("br1")
	l.RunIn(l.SwitchNS, "ip link set d2 master br1")
	l.StartEach()
	bothServe := func(open map[string]int) bool { return open["d1"] == 256 && open["d2"] == 256 }
	l.AwaitBuckets("each serves alone", bothServe)
	l.RunIn(l.SwitchNS, "ip link set d2 master br0")
	for _, n := range l.Nodes {
		n.AwaitExit("health", 2, "two clusters accept")
	}
	l.AwaitBuckets("neither was closed by a host without its key", bothServe)
}

// A host without the key sends what a foreign cluster would send, from the address of a listed
// director that is down: frames, datagrams and claims of the virtual address.
func TestPacketsWithoutKeyOnlyDelayAStart(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := sarulab.New(t, 1, "")
	d1 := l.Nodes[0]
	stranger := l.NewNS()
	l.Plug(stranger, "br0", "stranger", "10.9.0.4")
	keys, err := seal.ParseKeyring([]byte(seal.NewKey()))
	l.Must(err)
	sealer := seal.NewSealer(keys, "heartbeat")
	mac := net.HardwareAddr{2, 0, 0, 0, 0, 0x77}
	ctx, cancel := context.WithCancel(t.Context())
	l.GoUntilCleanup(cancel, func() {
		// A packet that is lost while a director is down does not matter.
		_ = sarulab.InNamespace(stranger, func() error {
			udp, err := net.ListenUDP("udp4", &net.UDPAddr{Port: 7947})
			if err != nil {
				return err
			}
			defer udp.Close()
			for ; ctx.Err() == nil; time.Sleep(200 * time.Millisecond) {
				sealed, _ := sealer.Seal(nil, make([]byte, 100))
				for _, n := range l.Nodes {
					_, _ = udp.WriteToUDPAddrPort(sealed, netip.AddrPortFrom(netip.MustParseAddr(n.Addr), 7947))
				}
				_ = sarulab.SendFrame(append(append(append([]byte{2, 0, 0x5e, 0, 1, 1}, mac...), 0x88, 0xb5), sealed...))
				_ = sarulab.ClaimAddress(netip.MustParseAddr("10.9.0.100"), mac)
			}
			return nil
		})
	})
	d1.Start()
	d1.AwaitStatusText("another key")
	l.AwaitBuckets("a lone director starts", l.SharedBy(1))
	d1.AwaitWarning("joining anyway")
	if log, _ := os.ReadFile(d1.Conf + ".log"); strings.Contains(string(log), "stays out") {
		t.Error("packets were taken for a foreign director")
	}
}

// Even a host that runs at a listed address, and answers for the virtual address, keeps out no
// director that has a peer.
func TestForeignHostDoesNotKeepOutDirectorsWithAPeer(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := sarulab.New(t, 3, "")
	d1, d2, foreign := l.Nodes[0], l.Nodes[1], l.Nodes[2]
	useKeys(foreign, seal.NewKey())
	foreign.Start()
	l.AwaitBuckets("the foreign host serves", l.SharedBy(1))
	d1.Start()
	d2.Start()
	l.AwaitBuckets("the cluster starts", func(open map[string]int) bool { return open["d1"] == 128 && open["d2"] == 128 })
	for _, n := range l.Nodes {
		n.AwaitHealth(2, sarulab.FailsClientsBy("foreign_director"))
	}
	d1.Kill()
	l.AwaitBuckets("the cluster fails over", func(open map[string]int) bool { return open["d2"] == 256 })
}
