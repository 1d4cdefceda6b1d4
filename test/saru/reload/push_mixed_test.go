package main

import (
	"os"
	"strings"
	"testing"

	"saru/test/need"
	"saru/test/released"
)

// startRelease starts the saru of a release instead of today's.
func (n *node) startRelease(r released.Release) {
	n.Helper()
	n.startWith(nil, "sh", "-c", `shift; exec "$0" "$@"`, released.Binaries(n.T, r).Saru)
}

// Each version pushes to the other, which reloads.
func TestPushReachesDirectorOfOtherVersion(t *testing.T) {
	released.Since(released.V030).ForEach(t, func(t *testing.T, r released.Release) {
		released.LongUnlessNewest(t, r)
		l, d1, d2, _ := newPushLab(t)
		today := l.read(d2, "/usr/local/sbin/saru")
		l.install(d2, "saru", `exec `+released.Binaries(t, r).Saru+` "$@"`)
		l.startDaemons(d1, d2)
		l.awaitBuckets("both serve", l.sharedBy(2))

		l.edit(d1, `"10.9.0.100"`, `"10.9.0.100", "10.9.0.101"`)
		l.expect(d1, pushLine, 0, `^10.9.0.3  wrote saru.toml; .*share.addresses`)
		l.awaitBuckets("both still serve", l.sharedBy(2))
		l.edit(d2, "[timing]", "probe = 'show'\n[timing]")
		l.expect(d2, pushLine, 0, `^10.9.0.2  wrote saru.toml; .*share.probe`)

		// The package is upgraded, and the old daemon runs until it is restarted.
		l.write(d2, "/usr/local/sbin/saru", today)
		l.edit(d2, "'show'", "'off'")
		l.expect(d2, "saru reload", 0, `^saru +reloaded.*share.probe`)
	})
}

// Each version changes the key of a cluster with both.
func TestRekeyReachesDirectorOfOtherVersion(t *testing.T) {
	need.Long(t)
	released.Since(released.V030).ForEach(t, func(t *testing.T, r released.Release) {
		l, _ := newKeyLab(t, 2)
		d1, d2, old := l.nodes[0], l.nodes[1], released.Binaries(t, r).Saru
		exe, err := os.Executable()
		l.must(err)
		d1.installSaruForSSH("env " + runMainEnv + "=1 " + exe)
		d2.installSaruForSSH(old)
		d1.start()
		d2.startRelease(r)
		d1.awaitHealth(0, directorsServe(2, 2))
		for _, n := range l.nodes {
			before := l.readKeyFiles()
			l.run(n.ns, l.dir+"/"+n.addr+"/saru rekey --ssh "+l.writeSSHScript(""))
			after := l.readKeyFiles()
			if key, _, _ := strings.Cut(after, "\n"); strings.Contains(before, key) || strings.Count(after, key) != 2 {
				t.Fatalf("%s has changed the key files from\n%s\nto\n%s", n.name, before, after)
			}
			d1.awaitHealth(0, directorsServe(2, 2))
		}
	})
}
