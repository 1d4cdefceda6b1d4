package main

import (
	"syscall"
	"testing"
)

// A fourth director becomes a voter, and another one leaves for good, by reloads alone. Clients
// notice neither. In the end two of the three voters are a majority.
func TestVotersAreAddedAndRemovedByReload(t *testing.T) {
	l := newLab(t, 4, "")
	d1, d2, d3, d4 := l.nodes[0], l.nodes[1], l.nodes[2], l.nodes[3]
	l.editConfig("[share]", "quorum = 'majority'\nvoters = ['d1', 'd2', 'd3']\n[share]")
	reload := func(wantInLog string, nodes ...*node) {
		for _, n := range nodes {
			n.signal(syscall.SIGHUP)
			n.awaitLogText(wantInLog)
		}
	}
	for _, n := range l.nodes[:3] {
		n.start()
	}
	l.awaitBuckets("three share", l.sharedBy(3))
	stop := l.startTraffic()
	defer stop()

	d1.editOwnConfig("'d3'", "'d4'")
	reload("more than one voter has changed", d1)
	d1.editOwnConfig("'d4'", "'d3'")

	l.editConfig("'d3'", "'d3', 'd4'")
	l.editConfig(`"10.9.0.4"]`, `"10.9.0.4", "10.9.0.5"]`)
	reload("cluster.voters is [d1 d2 d3 d4]", d1, d2, d3)
	d4.start()
	l.awaitBuckets("four share", l.sharedBy(4))
	d1.awaitHealth(0, directorsServe(4, 4))

	l.stopCleanly(d3)
	l.editConfig("'d3', ", "")
	l.editConfig(`"10.9.0.4", `, "")
	reload("cluster.voters is [d1 d2 d4]", d1, d2, d4)
	d1.awaitHealth(0, directorsServe(3, 3))
	stop()
	l.checkNoDuplicates()

	d4.kill()
	l.awaitBuckets("two of three voters serve", l.sharedBy(2))
}
