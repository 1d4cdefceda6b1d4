package main

import (
	"strings"
	"syscall"
	"testing"

	"saru/internal/seal"
	"saru/test/need"
)

// A real server that answers ARP for the virtual address is a common mistake, and is no cluster.
func TestHostThatOnlyAnswersARPDoesNotProlongStayingOut(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := newLab(t, 2, "")
	d1, d2 := l.nodes[0], l.nodes[1]
	d2.useKeys(seal.NewKey())
	d1.start()
	l.awaitBuckets("one serves", l.sharedBy(1))
	d2.start()
	d2.await(staysOutFor(d1.addr))
	l.plug(l.newNS(), "br0", "server", "10.9.0.100")
	d1.kill()
	d2.checkStaysOut(startDelayLimit / 3)
	l.awaitBuckets("the newcomer takes over", l.sharedBy(1))
}

func TestForeignDirectorsFollowReloadedJoinList(t *testing.T) {
	t.Parallel()
	const cause = "10.9.0.3 runs with another key"
	l := newLab(t, 2, "")
	d1, d2 := l.nodes[0], l.nodes[1]
	d2.useKeys(seal.NewKey())
	d1.start()
	l.awaitBuckets("one serves", l.sharedBy(1))
	d2.start()
	d1.awaitExit("health", 1, cause)
	d1.editOwnConfig(`, "10.9.0.3"`, "")
	d1.signal(syscall.SIGHUP)
	d1.eventually("the host is no configured director any more", func() string {
		if out, _ := d1.saru("health"); strings.Contains(out, cause) || !strings.Contains(out, "directors serve") {
			return "saru health: " + out
		}
		return ""
	})
}
