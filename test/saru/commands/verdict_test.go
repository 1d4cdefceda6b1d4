package main

import (
	"fmt"
	"syscall"
	"testing"

	"saru/internal/saru/verdict"
)

// awaitHealthEverywhere calls awaitHealth for every director that runs.
func (l *lab) awaitHealthEverywhere(level verdict.Level, conditions ...statusCondition) {
	l.Helper()
	for _, n := range l.nodes {
		if n.cmd != nil {
			n.awaitHealth(level, conditions...)
		}
	}
}

// awaitHealthTextEverywhere waits until 'saru health' exits with status and prints text on every
// director that runs. It is for tests of wording.
func (l *lab) awaitHealthTextEverywhere(status int, text string) {
	l.Helper()
	for _, n := range l.nodes {
		if n.cmd != nil {
			n.awaitExit("health", status, text)
		}
	}
}

// A mistyped address on one director and a stopped partner count on all directors, until the
// operator removes them by a reload or a command.
func TestMissingDirectorDegradesClusterUntilItIsRemoved(t *testing.T) {
	l := newLab(t, 3, "")
	d1, d2, d3 := l.nodes[0], l.nodes[1], l.nodes[2]
	d2.editOwnConfig(`"10.9.0.4"]`, `"10.9.0.4", "10.9.0.33"]`)
	l.start()
	l.awaitHealthEverywhere(1, misses("10.9.0.33", verdict.NodeNeverHeard))
	d1.await(directorsServe(3, 4))
	d2.editOwnConfig(`, "10.9.0.33"`, "")
	d2.signal(syscall.SIGHUP)
	l.awaitHealthEverywhere(0, directorsServe(3, 3))

	d1.checkOutput("forget d3", 2, "d3 is not missing; stop its saru first")
	l.stopCleanly(d3)
	l.awaitHealthEverywhere(1, misses("d3", verdict.NodeStopped))
	d1.checkOutput("forget d4", 2, "use one of d3")
	d1.checkOutput("forget 10.9.0.4", 0, "d3 is forgotten")
	l.awaitHealthEverywhere(0, directorsServe(2, 2))

	d3.start()
	l.awaitHealthEverywhere(0, directorsServe(3, 3))
	d3.kill()
	l.awaitHealthEverywhere(1, misses("d3", verdict.NodeUnreachable))
}

// What is wrong on one director only, or between the directors' files, shows on all of them.
func TestOneDirectorsProblemShowsOnAll(t *testing.T) {
	l := newLab(t, 2, "")
	d2 := l.nodes[1]
	l.start()
	l.awaitHealthEverywhere(0, directorsServe(2, 2))
	for _, c := range []struct{ key, want string }{
		{"wieght = 3", "d2: the last reload was refused"},
		{"buckets = 512", "share.buckets differs: 256 on d1; 512 on d2"},
	} {
		d2.editOwnConfig("[share]", "[share]\n"+c.key)
		d2.signal(syscall.SIGHUP)
		l.awaitHealthTextEverywhere(1, c.want)
		d2.editOwnConfig("\n"+c.key, "")
		d2.signal(syscall.SIGHUP)
		l.awaitHealthEverywhere(0, directorsServe(2, 2))
	}
}

// A second share's missing standby and address conflict count as those of the first share do.
func TestProblemsOfFurtherSharesShowInHealth(t *testing.T) {
	l := newLab(t, 2, "")
	l.editConfig("[share]", "[[share]]\nid = 2\naddresses = ['192.168.6.100']\ninterface = 'eth1'\ntarget = 'local'\nmode = 'single'\nprefer = ['d1']\n[[share]]")
	l.addBridge("br1")
	for i, n := range l.nodes {
		l.plugInside(n.ns, "eth1", n.name+"-in", fmt.Sprint("192.168.6.", i+2))
	}
	l.start()
	l.awaitHealthEverywhere(0, directorsServe(2, 2))

	l.run(l.switchNS, "ip link set d2-in down")
	l.nodes[0].awaitExit("health", 1, "share 2: redundancy is reduced (d2")
	l.run(l.switchNS, "ip link set d2-in up")
	l.awaitHealthEverywhere(0, directorsServe(2, 2))

	host := l.newNS()
	l.plugInside(host, "eth0", "host", "192.168.6.100")
	l.run(host, "sysctl -qw net.ipv4.conf.eth0.arp_notify=1")
	// The host announces its address when its MAC changes.
	l.run(host, "ip link set eth0 address 02:00:00:00:00:09")
	l.awaitHealthTextEverywhere(1, "02:00:00:00:00:09 claims 192.168.6.100")
}
