package main

import (
	"os"
	"testing"

	"saru/test/cluster"
	"saru/test/need"
	"saru/test/released"
)

// The same flags and a copy of the key must give a director that fits the running one.
func TestInitOnAFurtherDirectorTakesTheModeOfTheCluster(t *testing.T) {
	const flags = "--address 10.9.0.100:80 --peers 10.9.0.2,10.9.0.3"
	newPair := func(t *testing.T) (l pushLab, d1, d2 *node) {
		l, d1, d2, _ = newPushLab(t)
		for _, n := range []*node{d1, d2} {
			l.must(os.Remove(l.path(n, "/etc/saru/saru.toml")))
		}
		l.startNameServers("tcp", ":80")
		return l, d1, d2
	}
	t.Run("0.2.0", func(t *testing.T) {
		need.LongCase(t)
		old := released.Binaries(t, released.V020).Saru
		l, d1, d2 := newPair(t)
		l.expect(d2, "saru init --dry_run "+flags, 0, `^mode += "auto"`, "add --mode flood")
		l.expect(d1, old+" init "+flags, 0)
		l.startAfterInit(d1, old)
		l.awaitBuckets("one serves", l.sharedBy(1))
		// The released checkd.toml has no path check, and checkds with differing checks share no results.
		l.expect(d2, "! saru init --dry_run --servers 10.9.0.21 "+flags+" | grep 'path = '", 0)
		l.expect(d2, "saru init "+flags, 0, "the mode is flood")
		l.startAfterInit(d2, "saru")
		l.awaitBuckets("both serve", l.sharedBy(2))
	})
	t.Run("this version", func(t *testing.T) {
		l, d1, d2 := newPair(t)
		l.expect(d1, "saru init "+flags, 0)
		l.startAfterInit(d1, "saru")
		l.awaitBuckets("one serves", l.sharedBy(1))
		l.expect(d2, "saru init --dry_run "+flags, 0, `^mode += "auto"`)
	})
}

// startAfterInit starts a program on the files of init, with a lease that suits a loaded machine.
func (l pushLab) startAfterInit(n *node, program string) {
	const path = "/etc/saru/saru.toml"
	l.write(n, path, cluster.SetKeys(l.read(n, path), "timing.lease = '1s'"))
	n.startWith(nil, l.login(), n.addr, rootPath+"exec "+program+" --log_facility -")
	// init has chosen the backend, and not the lab.
	n.backend = ""
}
