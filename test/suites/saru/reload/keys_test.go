package reload

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"saru/internal/seal"
	"saru/test/lib/need"
	"saru/test/lib/released"
	"saru/test/lib/sarulab"
)

// giveOwnKeyFiles gives each node a copy of the lab's key file, and returns the key.
func giveOwnKeyFiles(l *sarulab.Lab) string {
	key, err := os.ReadFile(l.Dir + "/key")
	l.Must(err)
	for _, n := range l.Nodes {
		n.EditOwnConfig(l.Dir+"/key", keyFile(n))
		writeKeys(n, string(key))
	}
	return strings.TrimSpace(string(key))
}

func keyFile(n *sarulab.Node) string { return n.Dir + "/" + n.Name + ".key" }

func writeKeys(n *sarulab.Node, lines ...string) {
	n.Must(os.WriteFile(keyFile(n), []byte(strings.Join(lines, "\n")), 0o600))
}

// reloadKeys writes the key file, and waits until the status shows its keys.
func reloadKeys(n *sarulab.Node, lines ...string) {
	n.Helper()
	writeKeys(n, lines...)
	want, err := seal.LoadKeyring(keyFile(n))
	n.Must(err)
	n.CheckOutput("reload", 0, "the keys have changed")
	n.Eventually(n.Name+" has the keys", func() string {
		if st, err := n.Status(); err != nil || !hasKeys(st.Keys, want) || st.ReloadError != "" {
			return fmt.Sprint(st.Keys, st.ReloadError, err)
		}
		return ""
	})
}

func hasKeys(shown *seal.Fingerprints, keys *seal.Keyring) bool {
	want := keys.Fingerprints()
	return shown != nil && shown.Seals == want.Seals && slices.Equal(shown.Opens, want.Opens) && shown.Seed == want.Seed
}

// checkKeysAreRefused writes the key file, and checks that a reload refuses it for the reason.
func checkKeysAreRefused(n *sarulab.Node, reason string, lines ...string) {
	n.Helper()
	before, err := n.Status()
	n.Must(err)
	writeKeys(n, lines...)
	n.CheckOutput("reload", 2, "REFUSED.*"+reason)
	n.Eventually(n.Name+" refuses the keys", func() string {
		if st, err := n.Status(); err != nil || !strings.Contains(st.ReloadError, reason) || st.Keys.String() != before.Keys.String() {
			return fmt.Sprint(st.Keys, st.ReloadError, err)
		}
		return ""
	})
}

// watchForDisturbance starts clients. The function that it returns checks that they lost nothing,
// that no bucket moved, and that no heartbeat was refused.
func watchForDisturbance(l *sarulab.Lab) (check func()) {
	describe := func() (all []string) {
		for _, n := range l.Nodes {
			st, err := n.Status()
			l.Must(err)
			for _, s := range st.Shares {
				all = append(all, fmt.Sprintf("%s, share %d: epoch %d, %d buckets", n.Name, s.Share.ID, s.Epoch, s.Share.OpenBuckets))
			}
			all = append(all, fmt.Sprint(st.Engine.DroppedMessagesByReason[seal.ErrUnknownKey.Error()], " heartbeats with an unknown key"))
		}
		return all
	}
	stop := l.StartTraffic()
	l.AwaitSettled()
	before, since := describe(), time.Now()
	return func() {
		l.Helper()
		stop()
		if after := describe(); !slices.Equal(before, after) {
			l.Errorf("before: %q\nafter:  %q", before, after)
		}
		l.CheckSeamless("change of the key", since)
		l.CheckNoDuplicates()
	}
}

// newKeyLab returns a lab whose lease is so long that a busy machine moves no bucket.
func newKeyLab(t *testing.T, directors int) (l *sarulab.Lab, key string) {
	l = sarulab.New(t, directors, `checkd = "/nonexistent"`)
	l.EditConfig(sarulab.Pace.Lease.String(), max(sarulab.Pace.Lease, 2*time.Second).String())
	return l, giveOwnKeyFiles(l)
}

func TestKeyChangesByReloadsInAllShares(t *testing.T) {
	l, old := newKeyLab(t, 2)
	l.EditConfig("[share]", "[[share]]\nid = 7\naddresses = [\"10.9.0.107\"]\ninterface = \"eth0\"\ntarget = \"local\"\n[[share]]")
	d1, d2 := l.Nodes[0], l.Nodes[1]
	next, seed := seal.NewKey(), "seed "+old
	l.Start()
	d1.AwaitGossip("d2")
	d2.AwaitGossip("d1")
	d1.AwaitHealth(0, sarulab.DirectorsServe(2, 2))
	check := watchForDisturbance(l)

	checkKeysAreRefused(d1, "has another seed", next, old)
	checkKeysAreRefused(d1, "would cut this node off from d2", next, old, seed)
	reloadKeys(d1, old, next, seed)
	reloadKeys(d2, old, next, seed)
	reloadKeys(d1, next, old, seed)
	checkKeysAreRefused(d1, "would cut this node off from d2", next, seed)
	reloadKeys(d2, next, old, seed)
	reloadKeys(d1, next, seed)
	reloadKeys(d2, next, seed)
	d1.CheckOutput("status --verbose d2", 0, "key +[0-9a-f]{8}; seed [0-9a-f]{8}")
	d1.AwaitHealth(0, sarulab.DirectorsServe(2, 2))
	check()
	if !need.LongForm(t) {
		return
	}

	// A director that starts with the new key alone is let in, and one with the old key is not.
	l.StopCleanly(d2)
	d2.Start()
	l.AwaitBuckets("both share again", l.SharedBy(2))
	l.AwaitProbing()
	d1.AwaitHealth(0, sarulab.DirectorsServe(2, 2))
	if st, err := d2.Status(); err != nil || st.Engine.DroppedMessagesByReason[seal.ErrUnknownKey.Error()] > 0 {
		t.Errorf("d1 still seals with the old key: %v, %v", st.Engine.DroppedMessagesByReason, err)
	}
	l.StopCleanly(d2)
	writeKeys(d2, old)
	d2.Start()
	d1.AwaitStatusText("10.9.0.3 runs with another key")
}

// The released saru is restarted in each round. A reload here notices if that
// was forgotten.
func TestKeyChangesBesideRelease(t *testing.T) {
	need.Long(t)
	l, old := newKeyLab(t, 2)
	d1, d2 := l.Nodes[0], l.Nodes[1]
	next, seed := seal.NewKey(), "seed "+old
	startRelease := func() {
		d2.StartRelease(released.Newest)
		l.AwaitBuckets("both share", l.SharedBy(2))
		d1.AwaitGossip("d2")
	}
	d1.Start()
	startRelease()
	stop := l.StartTraffic()
	defer stop()
	since := time.Now()
	for round, lines := range [][]string{{old, next, seed}, {next, old, seed}, {next, seed}} {
		if round < 2 {
			checkKeysAreRefused(d1, "would cut this node off from d2", next, seed)
		}
		reloadKeys(d1, lines...)
		writeKeys(d2, lines...)
		l.StopCleanly(d2)
		startRelease()
	}
	stop()
	l.CheckGap("change of the key", since, time.Second)
	l.CheckNoDuplicates()
}
