package reload

import (
	"strings"
	"testing"

	"saru/test/lib/need"
	"saru/test/lib/released"
	"saru/test/lib/sarulab"
)

// Each version pushes to the other, which reloads.
func TestPushReachesDirectorOfOtherVersion(t *testing.T) {
	l, d1, d2, _ := sarulab.NewSSHHosts(t)
	today := l.Read(d2, "/usr/local/sbin/saru")
	l.Install(d2, "saru", `exec `+released.Binaries(t, released.Newest).Saru+` "$@"`)
	l.StartDaemons(d1, d2)
	l.AwaitBuckets("both serve", l.SharedBy(2))

	l.Edit(d1, `"10.9.0.100"`, `"10.9.0.100", "10.9.0.101"`)
	l.Expect(d1, sarulab.PushLine, 0, `^10.9.0.3  wrote saru.toml; .*share.addresses`)
	l.AwaitBuckets("both still serve", l.SharedBy(2))
	l.Edit(d2, "[timing]", "probe = 'show'\n[timing]")
	l.Expect(d2, sarulab.PushLine, 0, `^10.9.0.2  wrote saru.toml; .*share.probe`)

	// The package is upgraded, and the old daemon runs until it is restarted.
	l.Write(d2, "/usr/local/sbin/saru", today)
	l.Edit(d2, "'show'", "'off'")
	l.Expect(d2, "saru reload", 0, `^saru +reloaded.*share.probe`)
}

// Each version changes the key of a cluster with both.
func TestRekeyReachesDirectorOfOtherVersion(t *testing.T) {
	need.Long(t)
	l, _ := newKeyLab(t, 2)
	d1, d2, old := l.Nodes[0], l.Nodes[1], released.Binaries(t, released.Newest).Saru
	exe := sarulab.Program(t)
	installSaruForSSH(d1, "env "+sarulab.RunMainEnv+"=1 "+exe)
	installSaruForSSH(d2, old)
	d1.Start()
	d2.StartRelease(released.Newest)
	d1.AwaitHealth(0, sarulab.DirectorsServe(2, 2))
	for _, n := range l.Nodes {
		before := readKeyFiles(l)
		l.RunIn(n.NS, l.Dir+"/"+n.Addr+"/saru rekey --ssh "+writeSSHScript(l, ""))
		after := readKeyFiles(l)
		if key, _, _ := strings.Cut(after, "\n"); strings.Contains(before, key) || strings.Count(after, key) != 2 {
			t.Fatalf("%s has changed the key files from\n%s\nto\n%s", n.Name, before, after)
		}
		d1.AwaitHealth(0, sarulab.DirectorsServe(2, 2))
	}
}
