package install

import (
	"testing"
	"time"

	"saru/internal/saru/verdict"
	"saru/test/lib/cluster"
	"saru/test/lib/need"
	"saru/test/lib/released"
	"saru/test/lib/sarulab"
)

// startReleasedPair starts the last release on the files of its 'saru init', after the edits of cluster.SetKeys.
func startReleasedPair(t *testing.T, flags string, edits ...string) (l sarulab.SSHHosts, d1, d2 *sarulab.Node) {
	l, d1, d2, _ = newInitHosts(t)
	old := released.Binaries(t, released.Newest).Saru
	l.Expect(d1, old+" init --address 10.9.0.100:80 --peers 10.9.0.3 "+flags, 0)
	l.Write(d1, sarulab.ConfigFile, cluster.SetKeys(l.Read(d1, sarulab.ConfigFile), edits...))
	l.Expect(d1, old+" init --export | "+l.Login()+" 10.9.0.3 '"+old+" init --import'", 0)
	l.Write(d1, "/run/primary", "")
	startAfterInit(l, d1, old)
	l.AwaitBuckets("one serves", l.SharedBy(1))
	startAfterInit(l, d2, old)
	d2.Await(sarulab.IsHealthy)
	return l, d1, d2
}

// The file has no failback, whose default has changed.
func TestUpgradedDirectorIsHealthyBesideAReleasedOneWithTheSameFile(t *testing.T) {
	need.Long(t)
	l, d1, d2 := startReleasedPair(t, "--primary_check 'test -e /run/primary'")
	l.StopCleanly(d2)
	startAfterInit(l, d2, "saru")
	d1.Await(sarulab.IsHealthy)
	d2.Await(sarulab.IsHealthy)
	(&sarulab.Lab{T: t, Nodes: l.Nodes[:2]}).CheckVerdictStays(5*time.Second, verdict.Healthy)
}

func TestUpgradedDirectorWithoutAModeStaysOutAndSaysWhy(t *testing.T) {
	need.Long(t)
	l, d1, d2 := startReleasedPair(t, "", "share.mode =", "share.mac =")
	l.StopCleanly(d2)
	l.Expect(d2, "saru check", 0, `share.mode is not set.*write mode = "flood"`)
	startAfterInit(l, d2, "saru")
	// A joining director waits for 10 s beside a host that it takes for a stranger.
	for end := time.Now().Add(15 * time.Second); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		if st, err := d2.Status(); err == nil && st.Share.OpenBuckets > 0 {
			t.Fatal("the director in mode single serves beside the one in mode flood")
		}
	}
	l.Expect(d2, "saru status >/run/out; cat /run/out; ! grep arp_ignore /run/out | grep -q remedy", 0, "share.mode differs", "write one share.mode into all files")

	l.Write(d2, sarulab.ConfigFile, cluster.SetKeys(l.Read(d2, sarulab.ConfigFile), `share.mode = "flood"`))
	l.StopCleanly(d2)
	startAfterInit(l, d2, "saru")
	l.AwaitBuckets("both serve", l.SharedBy(2))
	d1.Await(sarulab.IsHealthy)
}

func TestCheckPrintsTheMigrationAndLeavesTheFile(t *testing.T) {
	l, d1, _, _ := sarulab.NewSSHHosts(t)
	l.Write(d1, sarulab.ConfigFile, cluster.SetKeys(l.Read(d1, sarulab.ConfigFile), "share.mode =", `share.mac = "02:73:00:00:00:01"`))
	const note = `line \d+: share.mode is read as "flood"`
	l.ExpectNoChange(d1, "saru check --verbose=false", 0, note)
	l.ExpectNoChange(d1, "saru check --offline", 0, note)
}
