package main

import (
	"os"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"

	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/test/need"
)

// appendTrackerConfig adds sections to the configuration of n. DIR stands for the lab's directory, and
// NODE for n's name.
func (n *node) appendTrackerConfig(text string) {
	n.Helper()
	text = regexp.MustCompile("DIR|NODE").ReplaceAllStringFunc(text, func(word string) string {
		return map[string]string{"DIR": n.dir, "NODE": n.name}[word]
	})
	n.editOwnConfig("[timing]", text+"\n[timing]")
}

func (n *node) writeTrackedFile(suffix, text string) {
	n.Helper()
	n.must(os.WriteFile(filepath.Join(n.dir, n.name+suffix), []byte(text), 0o600))
}

func TestTrackersMoveAndCloseTheShareInSingleMode(t *testing.T) {
	need.Quick(t)
	l := newModeLab(t, 2, "mode = 'single'\nprefer = ['10.9.0.3', '10.9.0.2']")
	d1, d2 := l.nodes[0], l.nodes[1]
	for _, n := range l.nodes {
		n.appendTrackerConfig(`[[track]]
name = "alive"
command = "grep -q well DIR/NODE.health"
interval = "200ms"
timeout = "1m"
[[track]]
name = "away"
file = "DIR/NODE.away"
interval = "100ms"
timeout = "1m"
effect = "close"
[notify]
keepalived = "sh -c 'echo $3 >DIR/NODE.role' sh"`)
		n.writeTrackedFile(".health", "well")
	}
	awaitRole := func(n *node, want string) {
		t.Helper()
		l.eventually(n.name+" is "+want, func() string {
			if role, _ := os.ReadFile(filepath.Join(l.dir, n.name+".role")); string(role) != want+"\n" {
				return "it is " + string(role)
			}
			return ""
		})
	}
	l.startEach()
	d1.await(prefers("10.9.0.3", "10.9.0.2"), failsBack)
	l.checkOwner(d2)
	d1.awaitStatusText("tracker alive is passing: grep exits with status 0")

	d2.writeTrackedFile(".health", "sick")
	l.checkOwner(d1)
	d1.awaitStatusText("d2: tracker alive fails: grep exits with status 1")
	d1.awaitExit("events", 0, "tracker alive fails")
	d1.writeTrackedFile(".health", "sick")
	d2.await(hasProblem(fault.SourceTracker.String(), "d1", "d2"), hasTracker("alive", api.TrackerFailing))
	l.checkOwner(d2)

	d2.writeTrackedFile(".away", "1")
	l.checkOwner(d1)
	d1.writeTrackedFile(".away", "1")
	d1.awaitHealth(2, failsClientsBy("clients_unassigned"))
	for _, n := range l.nodes {
		awaitRole(n, "FAULT")
		l.awaitFenced(n)
	}

	d1.writeTrackedFile(".away", "0")
	awaitRole(d1, "MASTER")
	d1.await(isServedBy("d1"))
	d2.editOwnConfig(`effect = "close"`, "invert = true")
	d2.editOwnConfig("grep -q well", "grep -q sick")
	d2.signal(syscall.SIGHUP)
	l.checkOwner(d2)
}

func TestTrackedInterfaceAndSlowCommandInFloodMode(t *testing.T) {
	l := newLab(t, 2, "")
	d1, d2 := l.nodes[0], l.nodes[1]
	d2.appendTrackerConfig(`[[track]]
name = "slow"
command = "sh -c 'until test -e DIR/NODE.done; do sleep 0.1; done'"
timeout = "5m"
[[track]]
interface = "uplink"
interval = "100ms"
timeout = "1m"`)
	l.startEach()
	l.awaitBuckets("d1 serves", servedWithout(d2))
	d2.await(hasState("joining"), hasTracker("slow", api.TrackerPending))
	d2.writeTrackedFile(".done", "")
	d1.awaitStatusText("tracker uplink fails: uplink does not exist")
	if log, err := os.ReadFile(d2.conf + ".log"); err != nil || regexp.MustCompile("kind=opened").Match(log) {
		t.Fatalf("d2 has taken buckets: %v\n%s", err, log)
	}
	l.must(d2.sh("ip link add uplink up type veth peer name cable"))
	d1.awaitStatusText("uplink has no carrier")
	l.must(d2.sh("ip link set cable up"))
	l.awaitBuckets("both serve", l.sharedBy(2))
	l.must(d2.sh("ip link set cable down"))
	l.awaitBuckets("d1 serves", servedWithout(d2))
	d2.checkOutput("status --json", 0, `"state": ?"failing"`)
}

func TestFailbackWaitsUntilAReloadEndsTheDelay(t *testing.T) {
	l := newModeLab(t, 2, "mode = 'single'\nprefer = ['d2']\nfailback_delay = '1h'")
	d1, d2 := l.nodes[0], l.nodes[1]
	d1.start()
	l.checkOwner(d1)
	d2.start()
	d1.await(func(st *api.Status) bool { return st.Share.DelayedFailback == "d2" })
	d2.awaitStatusText("the failback to d2 is waiting for another ")
	l.checkOwner(d1)
	d2.editOwnConfig("'1h'", "'1s'")
	d2.signal(syscall.SIGHUP)
	l.checkOwner(d2)
}
