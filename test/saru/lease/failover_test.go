package main

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"

	"saru/internal/daemon/cli"
	"saru/test/need"
)

// The tests run this binary as saru itself, in network namespaces joined by a bridge. The
// directors d1 to d3 answer clients themselves, without real servers.

const runMainEnv = "SARU_TEST_RUN_MAIN"

func TestMain(m *testing.M) {
	if path := os.Getenv(otherDaemonEnv); path != "" {
		os.Exit(runOtherDaemon(path))
	}
	if os.Getenv(runMainEnv) != "" {
		os.Exit(mainWithoutLeaks())
	}
	os.Exit(m.Run())
}

// mainWithoutLeaks is like main, but fails if a goroutine is left at the end.
func mainWithoutLeaks() int {
	status := cli.Main(rootCommand())
	// signal.Notify's goroutine lives as long as the process. memberlist's probe of a member
	// lives until its timeout.
	if err := goleak.Find(goleak.IgnoreAnyFunction("os/signal.loop"),
		goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).probeNode")); err != nil && status == 0 {
		fmt.Fprintln(os.Stderr, "saru leaves goroutines:", err)
		return 1
	}
	return status
}

// Hundreds of flows send all the time, while directors join, stop, drain and fail one after
// another. No datagram is ever accepted twice, and no flow waits for longer than the protocol
// allows. TestSplitLANServesBothHalvesAndHeals covers a split.
func TestThreeDirectorsKeepServingDuringMovesAndFailures(t *testing.T) {
	need.Quick(t)
	l := newLab(t, 3, "")
	// When two directors join, a bucket can move twice, and a port can lose a datagram in each move.
	// That looks like one gap, so a port must send more often than checkSeamless's bound.
	l.ledger.Flows = 120
	d1, d2, d3 := l.nodes[0], l.nodes[1], l.nodes[2]
	d1.start()
	l.awaitBuckets("one serves", l.sharedBy(1))
	stop := l.startTraffic()
	defer stop()
	mark := time.Now()
	d2.start()
	d3.start()
	l.awaitBuckets("three share", l.sharedBy(3))
	l.checkSeamless("two join", mark)
	out, err := d2.saru("status")
	l.must(err)
	t.Logf("saru status:\n%s", out)

	mark = time.Now()
	time.Sleep(time.Second)
	l.checkSeamless("steady", mark)
	if s := l.ledger.Between(mark, time.Now().Add(-50*time.Millisecond)); s.Lost > s.Sent/20 || len(s.By) != 3 {
		t.Errorf("steady state loses %d of %d datagrams, accepted by %v", s.Lost, s.Sent, s.By)
	}

	l.checkPlannedMove("SIGTERM of the master", func() { l.stopCleanly(d1) }, "start", d1.start)
	l.checkPlannedMove("drain", func() { l.drain(d3) }, "undrain", func() { d3.must(d3.command("undrain")) })
	l.checkFailover("SIGKILL, with the link up", d2.kill, "restart", d2.start)
	l.checkFailover("power cut", func() { d3.setLink(false); d3.kill() }, "return", func() { d3.setLink(true); d3.start() })
	l.checkFailover("SIGSTOP", func() { d3.signal(syscall.SIGSTOP) }, "SIGCONT", func() { d3.signal(syscall.SIGCONT) })
	l.checkFailover("cable pulled", func() { d1.setLink(false) }, "cable back", func() { d1.setLink(true) })
	out, err = d1.saru("events", "--verbose")
	l.must(err)
	for _, why := range []string{"from d2 to d1: d2 is unreachable", "from d3 to d1: d3 drains"} {
		if !strings.Contains(out, why) {
			t.Errorf("%q, which is why a share moved, is not among the events:\n%s", why, out)
		}
	}

	mark = time.Now()
	l.must(inNamespace(d2.ns, func() error { return exec.Command("nft", "flush", "ruleset").Run() }))
	time.Sleep(200 * time.Millisecond)
	l.awaitBuckets("open again after a flush", l.sharedBy(3))
	l.checkFailoverGap("nft flush ruleset", mark)

	mark = time.Now()
	d1.signal(syscall.SIGKILL)
	d2.kill()
	d1.wait()
	l.awaitBuckets("the last one has all", l.sharedBy(1))
	l.checkFailoverGap("two killed at once", mark)
	stop()
	l.checkNoDuplicates()
}

// checkPlannedMove has a director give its share away as planned, and take one again. No flow
// may notice either move.
func (l *lab) checkPlannedMove(what string, do func(), back string, undo func()) {
	l.Helper()
	all, mark := len(l.nodes), time.Now()
	do()
	l.awaitBuckets("given away by "+what, l.sharedBy(all-1))
	l.checkSeamless(what, mark)
	mark = time.Now()
	undo()
	l.awaitBuckets("all share after "+back, l.sharedBy(all))
	l.checkSeamless(back, mark)
}

// checkFailover makes one director fail, and checks that the others soon have its share and
// that it accepts nothing. Then it lets the director return, which must be a planned move.
func (l *lab) checkFailover(what string, fail func(), back string, restore func()) {
	l.Helper()
	all, mark := len(l.nodes), time.Now()
	fail()
	l.awaitBuckets("taken over after "+what, l.sharedBy(all-1))
	time.Sleep(2 * pace.lease)
	l.checkFailoverGap(what, mark)
	mark = time.Now()
	time.Sleep(pace.lease)
	if s := l.ledger.Between(mark, time.Now().Add(-50*time.Millisecond)); len(s.By) != all-1 {
		l.Errorf("long after %s datagrams are accepted by %v", what, s.By)
	}
	mark = time.Now()
	restore()
	l.awaitBuckets("all share after "+back, l.sharedBy(all))
	l.checkSeamless(back, mark)
}
