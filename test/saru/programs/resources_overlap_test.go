package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"saru/test/need"
	"saru/test/released"
)

// unitScript behaves like a unit of systemd: a stop takes 4 s, and goes on when its caller is
// killed.
const unitScript = `runs=$0.$SARU_NODE
case $1 in
status) if test -e "$runs.job"; then echo stopping; exit 3
	elif test -e "$runs"; then echo running
	else echo stopped; exit 3; fi;;
start) touch "$runs"; echo "$SARU_NODE runs" >>"$0.log";;
stop) test -e "$runs" || exit 0
	if ! test -e "$runs.job"; then
		touch "$runs.job"
		setsid sh -c 'sleep 4; echo "$SARU_NODE ended" >>"$1"; rm "$0" "$0.job"' "$runs" "$0.log" >/dev/null 2>&1 &
	fi
	while test -e "$runs"; do sleep 0.2; done;;
esac`

// newUnitLab returns a pair in mode single whose share 2 prefers d1, and has one resource.
func newUnitLab(t *testing.T) *resourceLab {
	l := &resourceLab{lab: newLab(t, 2, ""), script: filepath.Join(t.TempDir(), "unit")}
	l.editConfig(pace.lease.String(), (3 * pace.lease).String())
	l.editConfig("[share]", "[[share]]\nid = 2\nmode = 'single'\nprefer = ['d1']")
	l.editConfig("[timing]", fmt.Sprintf("[share.notify]\nresources = ['%s']\ntimeout = '10m'\n[timing]", l.script))
	l.must(os.WriteFile(l.script, []byte(unitScript), 0o700))
	return l
}

func (l *resourceLab) startOwnerThenStandby() {
	l.Helper()
	l.nodes[0].start()
	l.awaitCalls("d1 runs")
	l.nodes[1].start()
	l.nodes[0].await(hasStandbyIn(2, "d2"))
	l.nodes[1].await(hasStandbyIn(2, "d2"))
}

func (l *resourceLab) blockGossipPort() {
	for _, n := range l.nodes {
		l.run(n.ns, "nft add table ip operator { chain in { type filter hook input priority 0 ; tcp dport 7946 drop ; udp dport 7946 drop ; } ; }")
	}
}

// notify.timeout is longer than the test waits, so the successor must also learn that the
// resource has stopped.
func TestResourcesDoNotOverlapAtACleanStopWithoutGossip(t *testing.T) {
	l := newUnitLab(t)
	l.blockGossipPort()
	l.startOwnerThenStandby()
	l.stopCleanly(l.nodes[0])
	l.awaitCalls("d1 ended", "d2 runs")
}

func TestResourcesFollowPlannedMovesWithoutGossip(t *testing.T) {
	need.Target(t, "test-modes")
	need.Long(t)
	l := newUnitLab(t)
	l.blockGossipPort()
	l.startOwnerThenStandby()
	l.must(l.nodes[0].command("drain"))
	l.awaitCalls("d1 ended", "d2 runs")
	l.must(l.nodes[0].command("undrain"))
	l.awaitCalls("d2 ended", "d1 runs")
	l.must(l.nodes[0].command("move", "2", "d2"))
	l.awaitCalls("d1 ended", "d2 runs")
}

// Ports go by the shares' rank, so d2's share 2 meets d1's share 1 at the gossip port.
func TestResourcesDoNotOverlapWhileAnotherShareIsRemoved(t *testing.T) {
	need.Target(t, "test-modes")
	need.Long(t)
	l := newUnitLab(t)
	d1, d2 := l.nodes[0], l.nodes[1]
	d1.editOwnConfig("[[share]]", "[[share]]\nid = 1\naddresses = ['10.9.0.101']\ninterface = 'eth0'\ntarget = 'local'\nmode = 'single'\n[[share]]")
	d1.start()
	l.awaitCalls("d1 runs")
	d2.start()
	d2.await(hasStandbyIn(2, "d2"))
	l.stopCleanly(d1)
	l.awaitCalls("d1 ended", "d2 runs")
}

func TestResourceStopThatTimesOutIsRepeated(t *testing.T) {
	need.Target(t, "test-modes")
	need.Long(t)
	l := newUnitLab(t)
	d1, d2 := l.nodes[0], l.nodes[1]
	l.editConfig("'10m'", "'1s'")
	l.startOwnerThenStandby()
	l.must(d1.command("move", "2", "d2"))
	l.awaitCalls("d1 ended", "d2 runs")
	d1.awaitLogText("stop: timed out")
	l.stopCleanly(d2)
	l.awaitCalls("d2 ended", "d1 runs")
}

// The heartbeats of version 0.2.0 have no claim. It asks and gossips instead.
func TestResourcesDoNotOverlapBesideAReleasedDirector(t *testing.T) {
	need.Target(t, "test-modes")
	need.Long(t)
	released.Since(released.V020).ForEach(t, testResourcesBesideRelease)
}

func testResourcesBesideRelease(t *testing.T, r released.Release) {
	old := released.Binaries(t, r).Saru
	l := newUnitLab(t)
	d1, d2 := l.nodes[0], l.nodes[1]
	startOld := func() { d2.startWith(nil, "sh", "-c", `shift; exec "$0" "$@"`, old) }
	d1.start()
	l.awaitCalls("d1 runs")
	startOld()
	d1.awaitGossip("d2")
	d1.await(hasStandbyIn(2, "d2"))
	l.stopCleanly(d1)
	l.awaitCalls("d1 ended", "d2 runs")
	d1.start()
	l.awaitCalls("d2 ended", "d1 runs")
	l.must(d1.command("move", "2", "d2"))
	l.awaitCalls("d1 ended", "d2 runs")
	d2.signal(syscall.SIGTERM)
	l.awaitCalls("d2 ended", "d1 runs")
	if text, _ := os.ReadFile(d1.conf + ".log"); strings.Contains(string(text), "did not say") {
		t.Error("d1 passed over d2")
	}
}
