package reload

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"saru/internal/daemon/control"
	"saru/internal/interdaemon/inherit"
	"saru/internal/saru/api"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// A director grows into a cluster of three and shrinks again. Only cluster.join is edited, and no
// daemon that stays is restarted.
func TestDirectorsAreAddedAndRemovedByEditingJoin(t *testing.T) {
	need.Long(t)
	all := sarulab.NewDirectors(t, 3)
	d1, d2, d3 := all[0], all[1], all[2]
	reloadWith := func(join []*sarulab.Director, running ...*sarulab.Director) {
		t.Helper()
		for _, d := range all {
			d.SetJoin(join...)
		}
		for _, d := range running {
			d.CheckOutput("reload", 0, `^saru +reloaded: cluster.join is [^;\n]*\nsyncd +reloaded: the directors are [^;\n]*\ncheckd +reloaded: the directors are [^;\n]*\n$`)
		}
	}
	d1.EditOwnConfig("bind = 'auto'", "bind = '"+d1.ClusterAddr+"'")
	d1.StartAll()
	d1.AwaitPeers()

	reloadWith(all[:2], d1)
	d2.StartAll()
	d1.AwaitPeers("d2")
	d2.AwaitPeers("d1")
	reloadWith(all, d1, d2)
	d3.StartAll()
	d1.AwaitPeers("d2", "d3")
	d3.AwaitPeers("d1", "d2")
	d1.AwaitHealth(0, sarulab.DirectorsServe(3, 3))

	// The operator may stop a director after the reload, or before it.
	reloadWith(all[:2], d1, d2)
	d3.StopAll()
	d1.AwaitPeers("d2")
	d2.AwaitPeers("d1")
	d1.AwaitHealth(0, sarulab.DirectorsServe(2, 2))
	d2.StopAll()
	reloadWith(all[:1], d1)
	d1.AwaitPeers()
	d1.AwaitHealth(0, sarulab.DirectorsServe(1, 1))
}

func TestSyncdAndCheckdDoNotMissAWitness(t *testing.T) {
	all := sarulab.NewDirectors(t, 3)
	d1, d2, witness := all[0], all[1], all[2]
	for _, d := range all {
		d.SetJoin(all...)
		d.EditOwnConfig("[share]", "quorum = 'majority'\nvoters = ['d1', 'd2', 'd3']\n[share]")
	}
	witness.Write("saru", regexp.MustCompile(`(?m)^(addresses|interface|expect) .*`).ReplaceAllString(witness.Read("saru"), ""))
	witness.EditOwnConfig("quorum =", "role = 'witness'\nquorum =")
	witness.Start()
	d1.StartAll()
	d2.StartAll()
	d1.AwaitPeers("d2")
	d2.AwaitPeers("d1")
	d1.AwaitHealth(0, sarulab.DirectorsServe(2, 2))

	// A director that boots while the witness is down learns of it from the other director.
	witness.StopCleanly(witness.Node)
	d2.StopAll()
	d2.Must(os.Remove(inherit.WitnessFile(d2.Dir + "/d2.sock")))
	d2.StartAll()
	d2.AwaitPeers("d1")
}

func TestReloadSaysWhatBecameOfEachDaemon(t *testing.T) {
	d := sarulab.NewDirectors(t, 1)[0]
	d.SetJoin(d)
	d.CheckOutput("reload", 1, "saru +NOT RUNNING.*syncd +NOT RUNNING.*checkd +NOT RUNNING.*no daemon is running")
	d.StartAll()
	d.AwaitHealth(0, sarulab.DirectorsServe(1, 1))
	const unchanged = " +reloaded: nothing has changed\n"
	d.CheckOutput("reload", 0, "^saru"+unchanged+"syncd"+unchanged+"checkd"+unchanged+"$")

	// A mistake in the last file keeps the first from being applied.
	d.EditOwnConfig("[share]", "weight = 7\n[share]")
	checkdFile, syncdFile := d.Read("checkd"), d.Read("syncd")
	d.Write("checkd", checkdFile+"colour = 1\n")
	d.CheckOutput("reload", 2, `^[^\n]*nothing was reloaded: [^\n]*checkd.toml:3: unknown key[^\n]*\n$`)
	d.Write("checkd", checkdFile+"[[service]]\nmark = 1\nservers = '10.9.0.21'\n")
	d.EditOwnConfig(`"10.9.0.100"`, `"10.9.0.100", "10.9.0.101"`)
	d.CheckOutput("reload", 0, "^saru +reloaded: cluster.weight is 7, was 100; share.addresses has changed\nsyncd"+unchanged+"checkd +reloaded: the services or checks have changed")
	if !strings.Contains(d.RunIn(d.NS, "ip address show dev lo"), "10.9.0.101") {
		t.Error("the reload has returned before the new address was in force")
	}

	d.EditOwnConfig("[timing]", "buckets = 128\n[timing]")
	d.Write("syncd", syncdFile+"[kernel]\nlimit = 99\n")
	for range 2 {
		d.CheckOutput("reload", 0, "^saru +reloaded; NEEDS A RESTART: share.buckets\nsyncd +reloaded; NEEDS A RESTART: kernel.limit\n")
	}
	d.AwaitStatusText("saru needs a restart for share.buckets")
	d.AwaitStatusText("syncd needs a restart for kernel.limit")
	// Scripts reload all directors, and then wait for this between their restarts.
	d.AwaitHealth(0, sarulab.DirectorsServe(1, 1))
	d.EditOwnConfig("buckets = 128\n", "")
	d.Write("syncd", syncdFile)
	d.CheckOutput("reload", 0, "^saru +reloaded: share.buckets is 256, was 128\nsyncd"+unchanged)
	d.AwaitHealth(0, sarulab.DirectorsServe(1, 1))

	d.Write("checkd", checkdFile+"[cluster]\nnode = 'other'\n")
	d.CheckOutput("reload", 2, "checkd +REFUSED, and keeps its old configuration: .*restart checkd")
	d.AwaitStatusText("checkd refused a reload")
	d.EditOwnConfig("[share]", "[share]\nid = 2")
	d.CheckOutput("reload", 2, "^saru +REFUSED[^\n]*share 1 is not in the configuration[^\n]*\nsyncd +not reloaded")
	d.CheckOutput(fmt.Sprint("reload --pid ", d.Cmd.Process.Pid), 2, "share 1 is not in the configuration")
	d.EditOwnConfig("\nid = 2", "")
	d.CheckOutput(fmt.Sprint("reload --pid ", d.Cmd.Process.Pid), 0, "^reloaded: nothing has changed\n$")

	d.KillOther("checkd")
	d.Must(os.Remove(d.File("checkd")))
	d.CheckOutput("reload", 0, "checkd +NOT RUNNING")
	d.Await(sarulab.HasProblem("stale_table", d.Name), func(st *api.Status) bool { return st.Daemons.CheckdState == api.DaemonGone })
	d.EditOwnConfig(", 'checkd'", "")
	d.CheckOutput("reload", 0, "^saru[^\n]*\nsyncd"+unchanged+"$")
}

// A reload corrects a mistyped cluster.join, for which saru and syncd wait.
func TestReloadEndsTheWaitForAMistypedAddress(t *testing.T) {
	all := sarulab.NewDirectors(t, 2)
	d := all[0]
	d.Must(os.Remove(d.File("checkd")))
	d.EditOwnConfig(", 'checkd'", "")
	d.SetJoin(all[1])
	d.StartOther("syncd")
	d.Start()
	d.AwaitExit("reload", 0, "saru    reloaded; NOT IN FORCE YET: waiting to start")
	d.CheckOutput("reload", 0, "syncd +reloaded; NOT IN FORCE YET: waiting for the network: the directors of saru.toml")
	d.SetJoin(d)
	d.CheckOutput("reload", 0, "^saru +reloaded[^\n]*\nsyncd +reloaded[^\n]*\n$")
	d.AwaitHealth(0, sarulab.DirectorsServe(1, 1))
}

// checkd cannot enter or leave a cluster while it runs, and says which of the two the files ask for.
func TestReloadSaysThatCheckdWouldEnterOrLeaveTheCluster(t *testing.T) {
	d := sarulab.NewDirectors(t, 1)[0]
	d.SetJoin(d)
	d.StartOther("checkd")
	d.EditOwnConfig(", 'checkd'", "")
	d.CheckOutput("reload", 2, "checkd +REFUSED[^\n]*would work alone[^\n]*control.expect")
	d.KillOther("checkd")
	d.StartOther("checkd")
	d.EditOwnConfig("['syncd'", "['syncd', 'checkd'")
	d.CheckOutput("reload", 2, "checkd +REFUSED[^\n]*has started alone[^\n]*restart checkd")
}

func TestReloadMovesTheMetricsOfAllDaemons(t *testing.T) {
	d := sarulab.NewDirectors(t, 1)[0]
	d.SetJoin(d)
	d.StartAll()
	d.AwaitHealth(0, sarulab.DirectorsServe(1, 1))
	for _, daemon := range []string{"saru", "syncd", "checkd"} {
		d.Write(daemon, strings.Replace(d.Read(daemon), "[control]", "[control]\nmetrics = 'auto'", 1))
	}
	d.CheckOutput("reload", 0, `^saru +reloaded: control.metrics is auto, was [^;\n]*\nsyncd +reloaded: control.metrics has changed\ncheckd +reloaded: control.metrics has changed\n$`)
	for daemon, port := range map[string]string{"checkd": ":9645", "saru": ":9646", "syncd": ":9647"} {
		d.Eventually(daemon+" serves its metrics only at the director's address", func() string {
			if sockets := d.RunIn(d.NS, "ss -Hltn sport = "+port); strings.Count(sockets, "\n") != 1 || !strings.Contains(sockets, d.ClusterAddr+port) {
				return "it listens at " + sockets
			}
			return ""
		})
		d.Must(d.Sh("curl -fs --noproxy '*' http://" + d.ClusterAddr + port + "/metrics | grep -c ^" + daemon + "_"))
	}
}

func TestReloadNamesTheShareOfAChange(t *testing.T) {
	n := sarulab.New(t, 1, "").Nodes[0]
	n.EditOwnConfig("[share]", "[[share]]\nid = 2\naddresses = ['10.9.0.102']\ninterface = 'eth0'\ntarget = 'local'\n[[share]]")
	n.Start()
	n.AwaitHealth(0)
	n.EditOwnConfig("[[share]]\nid = 2", "weight = 7\n[[share]]\nid = 3\n[[share]]\nid = 2\nprobe = 'off'\nbuckets = 128")
	n.CheckOutput("reload", 0, "^saru +reloaded: cluster.weight is 7, was 100; share 2: share.probe is off, was act; NEEDS A RESTART: the new share 3, share 2: share.buckets\n$")
	n.Await(sarulab.NeedsRestartFor("share.buckets"))
}

// The reloads that checkd does by itself use the saru.toml of the last reload, since the file may
// be half edited.
func TestCheckdFollowsAPeerWhileSaruFileIsBroken(t *testing.T) {
	all := sarulab.NewDirectors(t, 2)
	d1, d2 := all[0], all[1]
	for _, d := range all {
		d.SetJoin(all...)
		d.StartOther("checkd")
		d.StartOther("syncd")
	}
	d1.AwaitPeers("d2")
	d2.Write("saru", d2.Read("saru")+"[")
	for _, d := range all {
		d.Write("checkd", d.Read("checkd")+"[[service]]\nmark = 1\nservers = '10.9.0.21'\n")
	}
	d1.CheckOutput("reload", 0, "checkd +reloaded: the services")
	d1.AwaitPeers("d2")
	d2.AwaitPeers("d1")
	for _, daemon := range []string{"syncd", "checkd"} {
		_, err := control.NewClient(d2.Socket(daemon)).Reload(t.Context(), false)
		if text := fmt.Sprint(err); !strings.HasPrefix(text, d2.Conf+":") || strings.Contains(text, "\n") {
			t.Errorf("the reload of %s gives %q", daemon, text)
		}
	}
}
