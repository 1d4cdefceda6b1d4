package main

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	checkdapi "saru/internal/checkd/api"
	"saru/internal/daemon/control"
	"saru/internal/seal"
	syncdapi "saru/internal/syncd/api"
)

// startPairWithoutSaru starts syncd and checkd on two directors that have one key file. Unless they
// inherit, their files are such as 0.2.0 accepts.
func startPairWithoutSaru(t *testing.T, inherits bool) (d1, d2 *director) {
	all := newDirectors(t, 2)
	for i, d := range all {
		d.setJoin(all...)
		if !inherits {
			own := fmt.Sprintf("node = %q\npeers = [%q]\nkey_file = %q\n", d.name, all[1-i].addr, d.dir+"/key")
			d.editOwnConfig("expect = ['syncd', 'checkd']", "")
			d.write("syncd", d.read("syncd")+"[sync]\n"+own)
			d.write("checkd", d.read("checkd")+fmt.Sprintf("[cluster]\nlisten = %q\n", d.addr)+own)
		}
		d.startOther("checkd")
		d.startOther("syncd")
	}
	all[0].awaitPeers("d2")
	all[1].awaitPeers("d1")
	return all[0], all[1]
}

// replaceSharedKey puts an unrelated key into the lab's key file, and returns its fingerprint.
func (l *lab) replaceSharedKey() string {
	l.must(os.WriteFile(l.dir+"/key", []byte(seal.NewKey()), 0o600))
	keys, err := seal.LoadKeyring(l.dir + "/key")
	l.must(err)
	return keys.Fingerprints().Seals
}

func (d *director) awaitOtherDaemons(what string, holds func(*syncdapi.Status, *checkdapi.Status) bool) {
	d.Helper()
	d.eventually(d.name+"'s syncd and checkd "+what, func() string {
		var s syncdapi.Status
		var c checkdapi.Status
		d.must(control.NewClient(d.socket("syncd")).Get(d.Context(), "/status", &s))
		d.must(control.NewClient(d.socket("checkd")).Get(d.Context(), "/status", &c))
		if !holds(&s, &c) {
			return fmt.Sprintf("syncd: %v, %+v, %q; checkd: %v, %+v", s.Keys, s.Peers, s.Warnings, c.Keys, c.Peers)
		}
		return ""
	})
}

func TestSyncdAndCheckdWithReleasedFilesTakeAnUnrelatedKey(t *testing.T) {
	d1, d2 := startPairWithoutSaru(t, false)
	key := d1.replaceSharedKey()
	reload := func(d *director) {
		d.must(d.others["syncd"].Process.Signal(syscall.SIGHUP))
		_, err := control.NewClient(d.socket("checkd")).Reload(t.Context(), false)
		d.must(err)
		d.awaitOtherDaemons("have the key", func(s *syncdapi.Status, c *checkdapi.Status) bool {
			return s.Keys.String() == key && c.Keys.String() == key
		})
	}
	// 'saru reload', and so 'saru rekey', protect the peers whatever the files are.
	d1.checkOutput("reload", 2, "syncd +REFUSED[^\n]*cut this node off from d2.*checkd +REFUSED[^\n]*cut this node off")
	reload(d1)
	d1.awaitOtherDaemons("have lost d2", func(s *syncdapi.Status, c *checkdapi.Status) bool {
		return len(c.Peers) == 0 && (len(s.Peers) == 0 || s.Peers[0].State != "up")
	})
	reload(d2)
	d1.awaitPeers("d2")
	d2.awaitPeers("d1")
}

func TestSyncdAndCheckdThatInheritRefuseAnUnrelatedKey(t *testing.T) {
	d1, _ := startPairWithoutSaru(t, true)
	d1.replaceSharedKey()
	for _, daemon := range []string{"syncd", "checkd"} {
		if _, err := control.NewClient(d1.socket(daemon)).Reload(t.Context(), false); !strings.Contains(fmt.Sprint(err), "cut this node off") {
			t.Errorf("the reload of %s gives %v", daemon, err)
		}
	}
}

// The saru of 0.2.0 applied the other changes at SIGHUP, and kept its keys until a restart.
func TestSIGHUPWithAReleasedFileLeavesSarusKeysAlone(t *testing.T) {
	l, old := newKeyLab(t, 2)
	// d2 is down, and would come back with the old key.
	d1 := l.nodes[0]
	d1.start()
	l.awaitBuckets("d1 serves", func(open map[string]int) bool { return open["d1"] == 256 })
	before, err := d1.status()
	l.must(err)
	checkKeysStay := func() {
		t.Helper()
		d1.await(needsRestartFor("cluster.key_file"))
		if st, err := d1.status(); err != nil || st.ReloadError != "" || st.Keys.String() != before.Keys.String() {
			t.Fatalf("the keys are %v, and were %v: %s %v", st.Keys, before.Keys, st.ReloadError, err)
		}
	}
	d1.writeKeys(seal.NewKey())
	d1.editOwnConfig("[share]", "weight = 7\n[share]")
	d1.signal(syscall.SIGHUP)
	d1.await(hasWeight(1, "d1", 7))
	checkKeysStay()

	d1.writeKeys(seal.NewKey(), "seed "+old)
	d1.checkOutput(fmt.Sprint("reload --pid ", d1.cmd.Process.Pid), 0, "^reloaded; NEEDS A RESTART: cluster.key_file\n$")
	checkKeysStay()
	d1.checkOutput("reload", 0, "^saru +reloaded: the keys have changed\n$")

	d1.writeKeys(seal.NewKey(), "seed "+old)
	d1.editOwnConfig("[control]", "[control]\nexpect = ['syncd']")
	d1.checkOutput(fmt.Sprint("reload --pid ", d1.cmd.Process.Pid), 0, "the keys have changed\n$")
}
