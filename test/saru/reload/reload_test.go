package main

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"saru/internal/daemon/control"
	"saru/internal/interdaemon/inherit"
	"saru/internal/saru/api"
	"saru/test/need"
	"saru/test/released"
)

// A director grows into a cluster of three and shrinks again. Only cluster.join is edited, and no
// daemon that stays is restarted.
func TestDirectorsAreAddedAndRemovedByEditingJoin(t *testing.T) {
	need.Long(t)
	all := newDirectors(t, 3)
	d1, d2, d3 := all[0], all[1], all[2]
	reloadWith := func(join []*director, running ...*director) {
		t.Helper()
		for _, d := range all {
			d.setJoin(join...)
		}
		for _, d := range running {
			d.checkOutput("reload", 0, `^saru +reloaded: cluster.join is [^;\n]*\nsyncd +reloaded: the directors are [^;\n]*\ncheckd +reloaded: the directors are [^;\n]*\n$`)
		}
	}
	d1.editOwnConfig("bind = 'auto'", "bind = '"+d1.clusterAddr+"'")
	d1.startAll()
	d1.awaitPeers()

	reloadWith(all[:2], d1)
	d2.startAll()
	d1.awaitPeers("d2")
	d2.awaitPeers("d1")
	reloadWith(all, d1, d2)
	d3.startAll()
	d1.awaitPeers("d2", "d3")
	d3.awaitPeers("d1", "d2")
	d1.awaitHealth(0, directorsServe(3, 3))

	// The operator may stop a director after the reload, or before it.
	reloadWith(all[:2], d1, d2)
	d3.stopAll()
	d1.awaitPeers("d2")
	d2.awaitPeers("d1")
	d1.awaitHealth(0, directorsServe(2, 2))
	d2.stopAll()
	reloadWith(all[:1], d1)
	d1.awaitPeers()
	d1.awaitHealth(0, directorsServe(1, 1))
}

func TestSyncdAndCheckdDoNotMissAWitness(t *testing.T) {
	all := newDirectors(t, 3)
	d1, d2, witness := all[0], all[1], all[2]
	for _, d := range all {
		d.setJoin(all...)
		d.editOwnConfig("[share]", "quorum = 'majority'\nvoters = ['d1', 'd2', 'd3']\n[share]")
	}
	witness.write("saru", regexp.MustCompile(`(?m)^(addresses|interface|expect) .*`).ReplaceAllString(witness.read("saru"), ""))
	witness.editOwnConfig("quorum =", "role = 'witness'\nquorum =")
	witness.start()
	d1.startAll()
	d2.startAll()
	d1.awaitPeers("d2")
	d2.awaitPeers("d1")
	d1.awaitHealth(0, directorsServe(2, 2))

	// A director that boots while the witness is down learns of it from the other director.
	witness.stopCleanly(witness.node)
	d2.stopAll()
	d2.must(os.Remove(inherit.WitnessFile(d2.dir + "/d2.sock")))
	d2.startAll()
	d2.awaitPeers("d1")
}

func TestReloadSaysWhatBecameOfEachDaemon(t *testing.T) {
	d := newDirectors(t, 1)[0]
	d.setJoin(d)
	d.checkOutput("reload", 1, "saru +NOT RUNNING.*syncd +NOT RUNNING.*checkd +NOT RUNNING.*no daemon is running")
	d.startAll()
	d.awaitHealth(0, directorsServe(1, 1))
	const unchanged = " +reloaded: nothing has changed\n"
	d.checkOutput("reload", 0, "^saru"+unchanged+"syncd"+unchanged+"checkd"+unchanged+"$")

	// A mistake in the last file keeps the first from being applied.
	d.editOwnConfig("[share]", "weight = 7\n[share]")
	checkdFile, syncdFile := d.read("checkd"), d.read("syncd")
	d.write("checkd", checkdFile+"colour = 1\n")
	d.checkOutput("reload", 2, `^[^\n]*nothing was reloaded: [^\n]*checkd.toml:3: unknown key[^\n]*\n$`)
	d.write("checkd", checkdFile+"[[service]]\nmark = 1\nservers = '10.9.0.21'\n")
	d.editOwnConfig(`"10.9.0.100"`, `"10.9.0.100", "10.9.0.101"`)
	d.checkOutput("reload", 0, "^saru +reloaded: cluster.weight is 7, was 100; share.addresses has changed\nsyncd"+unchanged+"checkd +reloaded: the services or checks have changed")
	if !strings.Contains(d.run(d.ns, "ip address show dev lo"), "10.9.0.101") {
		t.Error("the reload has returned before the new address was in force")
	}

	d.editOwnConfig("[timing]", "buckets = 128\n[timing]")
	d.write("syncd", syncdFile+"[kernel]\nlimit = 99\n")
	for range 2 {
		d.checkOutput("reload", 0, "^saru +reloaded; NEEDS A RESTART: share.buckets\nsyncd +reloaded; NEEDS A RESTART: kernel.limit\n")
	}
	d.awaitStatusText("saru needs a restart for share.buckets")
	d.awaitStatusText("syncd needs a restart for kernel.limit")
	// Scripts reload all directors, and then wait for this between their restarts.
	d.awaitHealth(0, directorsServe(1, 1))
	d.editOwnConfig("buckets = 128\n", "")
	d.write("syncd", syncdFile)
	d.checkOutput("reload", 0, "^saru +reloaded: share.buckets is 256, was 128\nsyncd"+unchanged)
	d.awaitHealth(0, directorsServe(1, 1))

	d.write("checkd", checkdFile+"metrics = ''\n")
	d.checkOutput("reload", 2, "checkd +REFUSED, and keeps its old configuration: .*restart checkd")
	d.awaitStatusText("checkd refused a reload")
	d.editOwnConfig("[share]", "[share]\nid = 2")
	d.checkOutput("reload", 2, "^saru +REFUSED[^\n]*share 1 is not in the configuration[^\n]*\nsyncd +not reloaded")
	d.checkOutput(fmt.Sprint("reload --pid ", d.cmd.Process.Pid), 2, "share 1 is not in the configuration")
	d.editOwnConfig("\nid = 2", "")
	d.checkOutput(fmt.Sprint("reload --pid ", d.cmd.Process.Pid), 0, "^reloaded: nothing has changed\n$")

	d.killOther("checkd")
	d.must(os.Remove(d.file("checkd")))
	d.checkOutput("reload", 0, "checkd +NOT RUNNING")
	d.await(hasProblem("stale_table", d.name), func(st *api.Status) bool { return st.Daemons.CheckdState == api.DaemonGone })
	d.editOwnConfig(", 'checkd'", "")
	d.checkOutput("reload", 0, "^saru[^\n]*\nsyncd"+unchanged+"$")
}

// A reload corrects a mistyped cluster.join, for which saru and syncd wait.
func TestReloadEndsTheWaitForAMistypedAddress(t *testing.T) {
	all := newDirectors(t, 2)
	d := all[0]
	d.must(os.Remove(d.file("checkd")))
	d.editOwnConfig(", 'checkd'", "")
	d.setJoin(all[1])
	d.startOther("syncd")
	d.start()
	d.awaitExit("reload", 0, "saru    reloaded; NOT IN FORCE YET: waiting to start")
	d.checkOutput("reload", 0, "syncd +reloaded; NOT IN FORCE YET: waiting for the network: the directors of saru.toml")
	d.setJoin(d)
	d.checkOutput("reload", 0, "^saru +reloaded[^\n]*\nsyncd +reloaded[^\n]*\n$")
	d.awaitHealth(0, directorsServe(1, 1))
}

// After an upgrade of the package, the old daemon runs until it is restarted.
func TestReloadSignalsAReleasedSaru(t *testing.T) {
	need.Long(t)
	old, n := released.Binaries(t, released.V020).Saru, newLab(t, 1, "").nodes[0]
	n.startWith(nil, "sh", "-c", `shift; exec "$0" "$@"`, old)
	n.awaitBuckets("it serves", n.sharedBy(1))
	n.editOwnConfig("[share]", "weight = 7\n[share]")
	n.awaitExit("reload", 0, "saru    runs an older version and got SIGHUP")
	n.await(hasWeight(1, n.name, 7))
	n.editOwnConfig("[control]", "[control]\nexpect = []")
	n.awaitExit("reload", 2, `unknown key "control.expect"`)
	n.checkOutput(fmt.Sprint("reload --pid ", n.cmd.Process.Pid), 2, `unknown key "control.expect"`)
}

// A saru of 0.2.0 that waits for its interface answers unknown routes with the reason of its wait.
func TestReloadSignalsAReleasedSaruThatWaits(t *testing.T) {
	need.Long(t)
	old, n := released.Binaries(t, released.V020).Saru, newLab(t, 1, "").nodes[0]
	n.editOwnConfig(`"eth0"`, `"eth9"`)
	n.startWith(nil, "sh", "-c", `shift; exec "$0" "$@"`, old)
	n.await(func(st *api.Status) bool { return st.State == api.StateWaiting })
	n.editOwnConfig(`"eth9"`, `"eth0"`)
	n.checkOutput(fmt.Sprint("reload --pid ", n.cmd.Process.Pid), 0, "SIGHUP")
	n.awaitBuckets("it serves", n.sharedBy(1))
}

// checkd cannot enter or leave a cluster while it runs, and says which of the two the files ask for.
func TestReloadSaysThatCheckdWouldEnterOrLeaveTheCluster(t *testing.T) {
	d := newDirectors(t, 1)[0]
	d.setJoin(d)
	d.startOther("checkd")
	d.editOwnConfig(", 'checkd'", "")
	d.checkOutput("reload", 2, "checkd +REFUSED[^\n]*would work alone[^\n]*control.expect")
	d.killOther("checkd")
	d.startOther("checkd")
	d.editOwnConfig("['syncd'", "['syncd', 'checkd'")
	d.checkOutput("reload", 2, "checkd +REFUSED[^\n]*has started alone[^\n]*restart checkd")
}

func TestReloadNamesTheShareOfAChange(t *testing.T) {
	n := newLab(t, 1, "").nodes[0]
	n.editOwnConfig("[share]", "[[share]]\nid = 2\naddresses = ['10.9.0.102']\ninterface = 'eth0'\ntarget = 'local'\n[[share]]")
	n.start()
	n.awaitHealth(0)
	n.editOwnConfig("[[share]]\nid = 2", "weight = 7\n[[share]]\nid = 3\n[[share]]\nid = 2\nprobe = 'off'\nbuckets = 128")
	n.checkOutput("reload", 0, "^saru +reloaded: cluster.weight is 7, was 100; share 2: share.probe is off, was act; NEEDS A RESTART: the new share 3, share 2: share.buckets\n$")
	n.await(needsRestartFor("share.buckets"))
}

// The reloads that checkd does by itself use the saru.toml of the last reload, since the file may
// be half edited.
func TestCheckdFollowsAPeerWhileSaruFileIsBroken(t *testing.T) {
	all := newDirectors(t, 2)
	d1, d2 := all[0], all[1]
	for _, d := range all {
		d.setJoin(all...)
		d.startOther("checkd")
		d.startOther("syncd")
	}
	d1.awaitPeers("d2")
	d2.write("saru", d2.read("saru")+"[")
	for _, d := range all {
		d.write("checkd", d.read("checkd")+"[[service]]\nmark = 1\nservers = '10.9.0.21'\n")
	}
	d1.checkOutput("reload", 0, "checkd +reloaded: the services")
	d1.awaitPeers("d2")
	d2.awaitPeers("d1")
	for _, daemon := range []string{"syncd", "checkd"} {
		_, err := control.NewClient(d2.socket(daemon)).Reload(t.Context(), false)
		if text := fmt.Sprint(err); !strings.HasPrefix(text, d2.conf+":") || strings.Contains(text, "\n") {
			t.Errorf("the reload of %s gives %q", daemon, text)
		}
	}
}
