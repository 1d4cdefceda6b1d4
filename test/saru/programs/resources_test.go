package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"saru/internal/saru/settings"
	"saru/test/need"
)

// resourceScript takes time to stop, and cannot start where a file forbids it.
const resourceScript = `runs=$0.$1.$SARU_NODE
case $2 in
status) test -e "$runs" && echo running; exit;;
start) test -e "$runs.broken" && exit 1; touch "$runs";;
stop) test -e "$runs" || exit 0; sleep 1; rm "$runs";;
esac
echo "$SARU_NODE $*" >>"$0.log"`

// A resourceLab is a pair in mode single that prefers d1, with the resources disk and db.
type resourceLab struct {
	*lab
	script string
	// calls lists the script's calls that are expected so far.
	calls []string
}

func newResourceLab(t *testing.T) *resourceLab {
	need.Long(t)
	l := &resourceLab{script: filepath.Join(t.TempDir(), "resource")}
	l.lab = newLab(t, 2, fmt.Sprintf("[notify]\nresources = ['%s::disk', '%[1]s::db']", l.script))
	l.editConfig(pace.lease.String(), (3 * pace.lease).String())
	l.editConfig("[share]", "[share]\nmode = 'single'\nprefer = ['d1']")
	l.must(os.WriteFile(l.script, []byte(resourceScript), 0o700))
	return l
}

// awaitCalls waits for exactly these further calls of the script.
func (l *resourceLab) awaitCalls(calls ...string) {
	l.Helper()
	l.calls = append(l.calls, calls...)
	l.eventually(strings.Join(calls, ", "), func() string {
		if text, _ := os.ReadFile(l.script + ".log"); string(text) != strings.Join(l.calls, "\n")+"\n" {
			return "the calls are: " + strings.ReplaceAll(string(text), "\n", ", ")
		}
		return ""
	})
}

// Heartbeats may move a share before gossip has reported which director runs the resources.
func TestResourcesDoNotOverlapWhenGossipIsLate(t *testing.T) {
	need.Target(t, "test-modes")
	l := newResourceLab(t)
	d1, d2 := l.nodes[0], l.nodes[1]
	l.editConfig("prefer = ['d1']", "failback = false")
	// With this quorum no resource starts before the directors have met.
	l.editConfig("[cluster]", "[cluster]\nquorum = 'majority'\nvoters = ['d1', 'd2']")
	for _, n := range l.nodes {
		l.run(n.ns, fmt.Sprintf("nft add table ip slow ; add chain ip slow in { type filter hook input priority 0 ; } ; add rule ip slow in udp dport %d drop", settings.DefaultPort))
	}
	l.startEach()
	d1.await(hasAnyStandby)
	st, err := d1.status()
	l.must(err)
	giver, taker := d1.name, d2.name
	if st.Share.Owner == taker {
		giver, taker = taker, giver
	}
	l.awaitCalls(giver+" disk start", giver+" db start")
	l.must(d1.command("move", "1", taker))
	l.awaitCalls(giver+" db stop", giver+" disk stop", taker+" disk start", taker+" db start")
}

// A director that cannot start a resource serves only until another can.
func TestFailedResourceScriptMovesTheShare(t *testing.T) {
	need.Target(t, "test-modes")
	l := newResourceLab(t)
	d1, d2 := l.nodes[0], l.nodes[1]
	l.must(os.WriteFile(l.script+".db.d1.broken", nil, 0o600))
	d1.start()
	l.awaitCalls("d1 disk start")
	d2.start()
	l.awaitCalls("d1 disk stop", "d2 disk start", "d2 db start")
	d1.awaitStatusText("then reload saru")

	l.must(os.Remove(l.script + ".db.d1.broken"))
	d1.signal(syscall.SIGHUP)
	l.awaitCalls("d2 db stop", "d2 disk stop", "d1 disk start", "d1 db start")
}

func TestReloadAppliesChangedResourceScripts(t *testing.T) {
	need.Target(t, "test-modes")
	l := newResourceLab(t)
	d1 := l.nodes[0]
	l.editConfig("resources =", "#resources =")
	d1.start()
	d1.await(isServedBy("d1"))
	reload := func(old, text string) {
		l.editConfig(old, text)
		d1.signal(syscall.SIGHUP)
	}
	reload("#resources =", "resources =")
	l.awaitCalls("d1 disk start", "d1 db start")
	reload("::db", "::web")
	l.awaitCalls("d1 db stop", "d1 web start")
	reload("resources =", "#resources =")
	l.awaitCalls("d1 web stop", "d1 disk stop")
}
