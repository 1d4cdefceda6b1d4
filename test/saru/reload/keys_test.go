package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"saru/internal/seal"
	"saru/test/need"
	"saru/test/released"
)

// giveOwnKeyFiles gives each node a copy of the lab's key file, and returns the key.
func (l *lab) giveOwnKeyFiles() string {
	key, err := os.ReadFile(l.dir + "/key")
	l.must(err)
	for _, n := range l.nodes {
		n.editOwnConfig(l.dir+"/key", n.keyFile())
		n.writeKeys(string(key))
	}
	return strings.TrimSpace(string(key))
}

func (n *node) keyFile() string { return n.dir + "/" + n.name + ".key" }

func (n *node) writeKeys(lines ...string) {
	n.must(os.WriteFile(n.keyFile(), []byte(strings.Join(lines, "\n")), 0o600))
}

// reloadKeys writes the key file, and waits until the status shows its keys.
func (n *node) reloadKeys(lines ...string) {
	n.Helper()
	n.writeKeys(lines...)
	want, err := seal.LoadKeyring(n.keyFile())
	n.must(err)
	n.checkOutput("reload", 0, "the keys have changed")
	n.eventually(n.name+" has the keys", func() string {
		if st, err := n.status(); err != nil || fmt.Sprint(st.Keys) != want.Fingerprints().String() || st.ReloadError != "" {
			return fmt.Sprint(st.Keys, st.ReloadError, err)
		}
		return ""
	})
}

// checkKeysAreRefused writes the key file, and checks that a reload refuses it for the reason.
func (n *node) checkKeysAreRefused(reason string, lines ...string) {
	n.Helper()
	before, err := n.status()
	n.must(err)
	n.writeKeys(lines...)
	n.checkOutput("reload", 2, "REFUSED.*"+reason)
	n.eventually(n.name+" refuses the keys", func() string {
		if st, err := n.status(); err != nil || !strings.Contains(st.ReloadError, reason) || st.Keys.String() != before.Keys.String() {
			return fmt.Sprint(st.Keys, st.ReloadError, err)
		}
		return ""
	})
}

// watchForDisturbance starts clients. The function that it returns checks that they lost nothing,
// that no bucket moved, and that no heartbeat was refused.
func (l *lab) watchForDisturbance() (check func()) {
	describe := func() (all []string) {
		for _, n := range l.nodes {
			st, err := n.status()
			l.must(err)
			for _, s := range st.Shares {
				all = append(all, fmt.Sprintf("%s, share %d: epoch %d, %d buckets", n.name, s.Share.ID, s.Epoch, s.Share.OpenBuckets))
			}
			all = append(all, fmt.Sprint(st.Engine.DroppedMessagesByReason[seal.ErrUnknownKey.Error()], " heartbeats with an unknown key"))
		}
		return all
	}
	stop := l.startTraffic()
	l.awaitSettled()
	before, since := describe(), time.Now()
	return func() {
		l.Helper()
		stop()
		if after := describe(); !slices.Equal(before, after) {
			l.Errorf("before: %q\nafter:  %q", before, after)
		}
		l.checkSeamless("change of the key", since)
		l.checkNoDuplicates()
	}
}

// newKeyLab returns a lab whose lease is so long that a busy machine moves no bucket.
func newKeyLab(t *testing.T, directors int) (l *lab, key string) {
	l = newLab(t, directors, `checkd = "/nonexistent"`)
	l.editConfig(pace.lease.String(), max(pace.lease, 2*time.Second).String())
	return l, l.giveOwnKeyFiles()
}

func TestKeyChangesByReloadsInAllShares(t *testing.T) {
	l, old := newKeyLab(t, 2)
	l.editConfig("[share]", "[[share]]\nid = 7\naddresses = [\"10.9.0.107\"]\ninterface = \"eth0\"\ntarget = \"local\"\n[[share]]")
	d1, d2 := l.nodes[0], l.nodes[1]
	next, seed := seal.NewKey(), "seed "+old
	l.start()
	d1.awaitGossip("d2")
	d2.awaitGossip("d1")
	d1.awaitHealth(0, directorsServe(2, 2))
	check := l.watchForDisturbance()

	d1.checkKeysAreRefused("has another seed", next, old)
	d1.checkKeysAreRefused("would cut this node off from d2", next, old, seed)
	d1.reloadKeys(old, next, seed)
	d2.reloadKeys(old, next, seed)
	d1.reloadKeys(next, old, seed)
	d1.checkKeysAreRefused("would cut this node off from d2", next, seed)
	d2.reloadKeys(next, old, seed)
	d1.reloadKeys(next, seed)
	d2.reloadKeys(next, seed)
	d1.checkOutput("status d2", 0, "key +[0-9a-f]{8}; seed [0-9a-f]{8}")
	d1.awaitHealth(0, directorsServe(2, 2))
	check()
	if !need.LongForm(t) {
		return
	}

	// A director that starts with the new key alone is let in, and one with the old key is not.
	l.stopCleanly(d2)
	d2.start()
	l.awaitBuckets("both share again", l.sharedBy(2))
	l.awaitProbing()
	d1.awaitHealth(0, directorsServe(2, 2))
	if st, err := d2.status(); err != nil || st.Engine.DroppedMessagesByReason[seal.ErrUnknownKey.Error()] > 0 {
		t.Errorf("d1 still seals with the old key: %v, %v", st.Engine.DroppedMessagesByReason, err)
	}
	l.stopCleanly(d2)
	d2.writeKeys(old)
	d2.start()
	d1.awaitStatusText("10.9.0.3 runs with another key")
}

// The released saru is restarted in each round, as 0.2.0 must be. A reload here notices if that
// was forgotten.
func TestKeyChangesBesideRelease(t *testing.T) {
	need.Long(t)
	released.Since(released.V020).ForEach(t, testKeyChangesBesideRelease)
}

func testKeyChangesBesideRelease(t *testing.T, r released.Release) {
	l, old := newKeyLab(t, 2)
	d1, d2 := l.nodes[0], l.nodes[1]
	next, seed := seal.NewKey(), "seed "+old
	startRelease := func() {
		d2.startWith(nil, "sh", "-c", `shift; exec "$0" "$@"`, released.Binaries(t, r).Saru)
		l.awaitBuckets("both share", l.sharedBy(2))
		d1.awaitGossip("d2")
	}
	d1.start()
	startRelease()
	stop := l.startTraffic()
	defer stop()
	since := time.Now()
	for round, lines := range [][]string{{old, next, seed}, {next, old, seed}, {next, seed}} {
		if round < 2 {
			d1.checkKeysAreRefused("would cut this node off from d2", next, seed)
		}
		d1.reloadKeys(lines...)
		d2.writeKeys(lines...)
		l.stopCleanly(d2)
		startRelease()
	}
	stop()
	l.checkGap("change of the key", since, time.Second)
	l.checkNoDuplicates()
}
