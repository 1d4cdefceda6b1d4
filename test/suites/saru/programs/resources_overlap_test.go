package programs

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"saru/test/lib/need"
	"saru/test/lib/released"
	"saru/test/lib/sarulab"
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

// newUnitPair returns a pair in mode single whose share 2 prefers d1, and has one resource.
func newUnitPair(t *testing.T) *resourcePair {
	l := &resourcePair{Lab: sarulab.New(t, 2, ""), script: filepath.Join(t.TempDir(), "unit")}
	l.EditConfig(sarulab.Pace.Lease.String(), (3 * sarulab.Pace.Lease).String())
	l.EditConfig("[share]", "[[share]]\nid = 2\nmode = 'single'\nprefer = ['d1']")
	l.EditConfig("[timing]", fmt.Sprintf("[share.notify]\nresources = ['%s']\ntimeout = '10m'\n[timing]", l.script))
	l.Must(os.WriteFile(l.script, []byte(unitScript), 0o700))
	return l
}

func (l *resourcePair) startOwnerThenStandby() {
	l.Helper()
	l.Nodes[0].Start()
	l.awaitCalls("d1 runs")
	l.Nodes[1].Start()
	l.Nodes[0].Await(sarulab.HasStandbyIn(2, "d2"))
	l.Nodes[1].Await(sarulab.HasStandbyIn(2, "d2"))
}

func (l *resourcePair) blockGossipPort() {
	for _, n := range l.Nodes {
		l.RunIn(n.NS, "nft add table ip operator { chain in { type filter hook input priority 0 ; tcp dport 7946 drop ; udp dport 7946 drop ; } ; }")
	}
}

// notify.timeout is longer than the test waits, so the successor must also learn that the
// resource has stopped.
func TestResourcesDoNotOverlapAtACleanStopWithoutGossip(t *testing.T) {
	l := newUnitPair(t)
	l.blockGossipPort()
	l.startOwnerThenStandby()
	l.StopCleanly(l.Nodes[0])
	l.awaitCalls("d1 ended", "d2 runs")
}

func TestResourcesFollowPlannedMovesWithoutGossip(t *testing.T) {
	need.Long(t)
	l := newUnitPair(t)
	l.blockGossipPort()
	l.startOwnerThenStandby()
	l.Must(l.Nodes[0].Command("drain"))
	l.awaitCalls("d1 ended", "d2 runs")
	l.Must(l.Nodes[0].Command("undrain"))
	l.awaitCalls("d2 ended", "d1 runs")
	l.Must(l.Nodes[0].Command("move", "2", "d2"))
	l.awaitCalls("d1 ended", "d2 runs")
}

// Ports go by the shares' rank, so d2's share 2 meets d1's share 1 at the gossip port.
func TestResourcesDoNotOverlapWhileAnotherShareIsRemoved(t *testing.T) {
	need.Long(t)
	l := newUnitPair(t)
	d1, d2 := l.Nodes[0], l.Nodes[1]
	d1.EditOwnConfig("[[share]]", "[[share]]\nid = 1\naddresses = ['10.9.0.101']\ninterface = 'eth0'\ntarget = 'local'\nmode = 'single'\n[[share]]")
	d1.Start()
	l.awaitCalls("d1 runs")
	d2.Start()
	d2.Await(sarulab.HasStandbyIn(2, "d2"))
	l.StopCleanly(d1)
	l.awaitCalls("d1 ended", "d2 runs")
}

func TestResourceStopThatTimesOutIsRepeated(t *testing.T) {
	need.Long(t)
	l := newUnitPair(t)
	d1, d2 := l.Nodes[0], l.Nodes[1]
	l.EditConfig("'10m'", "'1s'")
	l.startOwnerThenStandby()
	l.Must(d1.Command("move", "2", "d2"))
	l.awaitCalls("d1 ended", "d2 runs")
	d1.AwaitLogText("stop: timed out")
	l.StopCleanly(d2)
	l.awaitCalls("d2 ended", "d1 runs")
}

func TestResourcesDoNotOverlapBesideAReleasedDirector(t *testing.T) {
	need.Long(t)
	old := released.Binaries(t, released.Newest).Saru
	l := newUnitPair(t)
	d1, d2 := l.Nodes[0], l.Nodes[1]
	startOld := func() { d2.StartProgram(old) }
	d1.Start()
	l.awaitCalls("d1 runs")
	startOld()
	d1.AwaitGossip("d2")
	d1.Await(sarulab.HasStandbyIn(2, "d2"))
	l.StopCleanly(d1)
	l.awaitCalls("d1 ended", "d2 runs")
	d1.Start()
	l.awaitCalls("d2 ended", "d1 runs")
	l.Must(d1.Command("move", "2", "d2"))
	l.awaitCalls("d1 ended", "d2 runs")
	d2.Signal(syscall.SIGTERM)
	l.awaitCalls("d2 ended", "d1 runs")
	if text, _ := os.ReadFile(d1.Conf + ".log"); strings.Contains(string(text), "did not say") {
		t.Error("d1 passed over d2")
	}
}
