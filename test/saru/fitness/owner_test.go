package main

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"saru/test/need"
)

// An ownerLab has directors in mode single that prefer d1, and a client. Its lease outlasts the
// stalls of a busy machine, since the tests count every move.
type ownerLab struct {
	*lab
	client netns.NsHandle
}

func newOwnerLab(t *testing.T, directors int, keys, sections string) *ownerLab {
	need.Target(t, "test-modes")
	need.Long(t)
	t.Parallel()
	l := &ownerLab{lab: newLab(t, directors, sections)}
	l.editConfig(pace.lease.String(), (3 * pace.lease).String())
	l.editConfig("[share]", "[share]\nmode = 'single'\nprefer = ['d1']\n"+keys)
	l.client = l.newNS()
	l.plug(l.client, "br0", "host", "10.9.0.9")
	return l
}

// startInOrder starts d1, which takes the share, and then the standbys.
func (l *ownerLab) startInOrder() {
	l.Helper()
	l.nodes[0].start()
	l.nodes[0].await(isServedBy("d1"))
	for _, n := range l.nodes[1:] {
		n.start()
	}
}

// awaitServedBy waits until n's server answers the client.
func (l *ownerLab) awaitServedBy(n *node) {
	l.Helper()
	l.eventually(n.name+" answers the client", func() string {
		var by string
		err := inNamespace(l.client, func() (err error) {
			by, err = fetchName("tcp4", ":0", vip4+":80")
			return err
		})
		if by == n.name {
			return ""
		}
		return fmt.Sprintf("%q, %v", by, err)
	})
}

// checkShareStaysAt watches for some time that no other director than n gets the share.
func (l *ownerLab) checkShareStaysAt(n *node, d time.Duration) {
	l.Helper()
	var owners []string
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
		if st, err := n.status(); err == nil && st.Share.Owner != "" {
			owners = slices.Compact(append(owners, st.Share.Owner))
		}
	}
	if !slices.Equal(owners, []string{n.name}) {
		l.Fatalf("the share went to %v, and should have stayed at %s", owners, n.name)
	}
}

func writeResourceScript(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "resource")
	if err := os.WriteFile(path, []byte("#!/bin/sh\n"+text), 0o700); err != nil {
		t.Fatal(err)
	}
	return path
}

// The preferred director boots, and its server does not.
func TestSingleModeDoesNotFailBackToDeadServer(t *testing.T) {
	l := newOwnerLab(t, 2, "probe_ports = [80]", "")
	d1, d2 := l.nodes[0], l.nodes[1]
	servers := l.startNameServers("tcp4", ":80")
	defer servers.close()
	l.startInOrder()
	d1.await(isServedBy("d1"), hasStandby("d2"), answersClients)
	l.stopCleanly(d1)
	l.awaitServedBy(d2)
	servers.stop(0)
	d1.start()
	l.checkShareStaysAt(d2, 12*time.Second)
	d2.awaitHealth(1, hasProblem("server_not_listening", "d1"))
	d2.awaitStatusText("d2 has share 1; standby: d1 (server down)")

	servers.start(l.lab, d1, 0, "tcp4", ":80")
	l.awaitServedBy(d1)
	d2.awaitExit("health", 0, "")
}

// Only probes show a firewall. The new run of d1 learns from d2 that they used to be answered.
func TestSingleModeUndoesFailbackToFirewall(t *testing.T) {
	l := newOwnerLab(t, 2, "probe_ports = [80]", "")
	d1, d2 := l.nodes[0], l.nodes[1]
	defer l.startNameServers("tcp4", ":80").close()
	l.startInOrder()
	d1.await(isServedBy("d1"), hasStandby("d2"), answersClients)
	l.stopCleanly(d1)
	l.awaitServedBy(d2)
	l.keepCalling(l.client, "", vip4, 80)
	d1.blockVIP("")
	d1.start()
	d1.awaitLogText("gives its share to other directors")
	l.awaitServedBy(d2)
	d2.awaitExit("health", 1, "firewall")
}

// The owner fails on one path. Another path has never worked, through any director.
func TestFailedOwnerIsNotClearedByPathThatNeverWorked(t *testing.T) {
	for name, addPath := range map[string]func(l *ownerLab){
		"a router that passes no probes on": func(l *ownerLab) {
			for _, n := range l.nodes {
				l.run(n.ns, "ip route add default via 10.9.0.9")
			}
		},
		"the port is closed on the IPv6 address": func(l *ownerLab) {
			l.editConfig(`["`+vip4+`"]`, fmt.Sprintf("[%q, %q]", vip4, vip6))
			for i, n := range l.nodes {
				l.run(n.ns, fmt.Sprintf("ip addr add 2001:db8:9::%d/64 dev eth0 nodad", i+2))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			// A program that might start the server leaves the decision to the probes.
			l := newOwnerLab(t, 2, "probe_ports = [80]", "[notify]\nmaster = '/bin/true'")
			d1, d2 := l.nodes[0], l.nodes[1]
			addPath(l)
			servers := l.startNameServers("tcp4", ":80")
			defer servers.close()
			l.startInOrder()
			d1.await(hasStandby("d2"))
			l.checkShareStaysAt(d1, 10*time.Second)
			servers.stop(0)
			l.awaitServedBy(d2)
			l.checkShareStaysAt(d2, 25*time.Second)
		})
	}
}

// The owner fails while the standby is drained for longer than a failed owner stays out.
func TestFailedOwnerGivesShareAwayOnceStandbyIsUndrained(t *testing.T) {
	l := newOwnerLab(t, 2, "probe_ports = [80]", "[notify]\nmaster = '/bin/true'")
	d1, d2 := l.nodes[0], l.nodes[1]
	servers := l.startNameServers("tcp4", ":80")
	defer servers.close()
	l.startInOrder()
	d1.await(isServedBy("d1"), hasStandby("d2"), answersClients)
	l.must(d2.command("drain"))
	servers.stop(0)
	l.checkShareStaysAt(d1, 70*time.Second)
	l.must(d2.command("undrain"))
	l.awaitServedBy(d2)
}

// The resource is the server that the probes try, and takes 8 s to start.
func TestOwnerIsNotJudgedWhileItsResourceStarts(t *testing.T) {
	script := writeResourceScript(t, `runs=$0.$SARU_NODE
case $1 in
status) test -e "$runs" && echo running || echo stopped;;
start) sleep 8; touch "$runs";;
stop) rm -f "$runs";;
esac`)
	l := newOwnerLab(t, 2, "probe_ports = [80]", fmt.Sprintf("[notify]\nresources = ['%s']", script))
	d1, d2 := l.nodes[0], l.nodes[1]
	for _, n := range l.nodes {
		l.listenWhileFileExists(n, script+"."+n.name)
	}
	l.startInOrder()
	d1.await(isServedBy("d1"), hasStandby("d2"), answersClients)
	l.must(d1.command("move", "1", "d2"))
	l.checkShareStaysAt(d2, 20*time.Second)
	d1.await(isServedBy("d2"), hasStandby("d1"), answersClients)
}

func (l *ownerLab) listenWhileFileExists(n *node, path string) {
	end := make(chan struct{})
	l.goUntilCleanup(func() { close(end) }, func() {
		var ln net.Listener
		for ended := false; !ended; {
			select {
			case <-end:
				ended = true
			case <-time.After(50 * time.Millisecond):
			}
			_, err := os.Stat(path)
			switch runs := err == nil && !ended; {
			case runs && ln == nil:
				// A failure is repeated in the next round.
				_ = inNamespace(n.ns, func() (err error) { ln, err = net.Listen("tcp4", ":80"); return err })
			case !runs && ln != nil:
				ln.Close()
				ln = nil
			}
		}
	})
}

func TestRefusedMoveKeepsEarlierPin(t *testing.T) {
	script := writeResourceScript(t, `case $1 in start) test $SARU_NODE != d3;; status) echo stopped;; esac`)
	l := newOwnerLab(t, 3, "", fmt.Sprintf("[notify]\nresources = ['%s']", script))
	d1, d2, d3 := l.nodes[0], l.nodes[1], l.nodes[2]
	l.startInOrder()
	d1.await(isServedBy("d1"), hasStandby("d2"), hasStandby("d3"))
	// The resource fails there, perhaps before the command has seen the share arrive.
	_, _ = d1.saru("move", "1", "d3")
	d3.await(hasProblem("resources", "d3"))
	d1.await(isServedBy("d1"), hasStandby("d2"))
	l.must(d1.command("move", "1", "d2"))
	if out, err := d1.saru("move", "1", "d3"); err == nil || !strings.Contains(out, "less fit") {
		t.Errorf("a move to a degraded director: %v, %q", err, out)
	}
	l.checkShareStaysAt(d2, 3*time.Second)
	if st, err := d1.status(); err != nil || st.Share.PinnedOwner != "d2" {
		t.Errorf("the pin to d2 is gone: %+v, %v", st, err)
	}
}

// Without failback, a director whose switch port passed nothing for a while does not take the
// share from the one that has the clients.
func TestDirectorWithClientsKeepsShareWhenBlockedPortOpens(t *testing.T) {
	l := newOwnerLab(t, 2, "failback = false", "")
	d1, d2 := l.nodes[0], l.nodes[1]
	defer l.startNameServers("tcp4", ":80").close()
	serveAndUnblock := func(owner, blocked *node) {
		for end := time.Now().Add(5 * time.Second); time.Now().Before(end); time.Sleep(300 * time.Millisecond) {
			l.awaitServedBy(owner)
		}
		l.run(l.switchNS, "ip link set "+blocked.name+" master br0")
		owner.await(hasAnyStandby)
		l.checkShareStaysAt(owner, 5*time.Second)
		l.awaitServedBy(owner)
	}
	l.run(l.switchNS, "ip link set d1 nomaster")
	l.startInOrder()
	d2.await(isServedBy("d2"))
	serveAndUnblock(d2, d1)

	// Now the owner is the one that is cut off.
	l.run(l.switchNS, "ip link set d2 nomaster")
	d1.await(isServedBy("d1"))
	serveAndUnblock(d1, d2)
}
