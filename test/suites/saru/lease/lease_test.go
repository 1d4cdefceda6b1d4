package lease

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// These tests check invariants 1 to 3 with packet captures, whatever is done to a director.
// Each datagram that it accepts arrives within a lease after it sent a heartbeat that was
// granted by then. A heartbeat needs no grant if the others had fallen silent. No datagram is
// accepted twice, and soon all are accepted again.

// labWithVictim starts three directors under traffic, and picks one as the victim. stop ends
// the traffic.
func labWithVictim(t *testing.T) (l *sarulab.Lab, v *sarulab.Victim, stop func()) {
	t.Helper()
	l = sarulab.New(t, 3, "")
	l.Start()
	stop = l.StartTraffic()
	return l, l.Nodes[1].AsVictim(), stop
}

// repetitions returns how often a failure is repeated, each time at another moment of the
// daemon's work.
func repetitions(t *testing.T, brief, all int) int {
	switch {
	case sarulab.Emulated:
		return brief / 2
	case !need.LongForm(t):
		return brief
	}
	return all
}

func TestDirectorAcceptsOnlyWithinLease(t *testing.T) {
	need.Quick(t)
	need.Target(t, "bound", need.Plain)
	l, v, stop := labWithVictim(t)
	defer stop()

	for i, n := 0, repetitions(t, 4, 40); i < n; i++ {
		// The pauses range from one that nobody notices to one that costs the director its
		// share.
		hold := 3 * sarulab.Pace.Lease * time.Duration(i+1) / time.Duration(n)
		v.CheckFailure(fmt.Sprintf("SIGSTOP for %v", hold.Round(time.Millisecond)), func() {
			v.Signal(syscall.SIGSTOP)
			time.Sleep(hold)
			v.Signal(syscall.SIGCONT)
		})
		if hold > sarulab.Pace.Lease && i < n-1 {
			// A director that loses its lease repeatedly waits longer each time.
			v.RestartCleanly()
		}
	}
	for range repetitions(t, 2, 20) {
		v.CheckFailure("SIGKILL", func() {
			v.Kill()
			l.AwaitBuckets("taken over", l.SharedBy(2))
			v.Start()
		})
	}
	for range repetitions(t, 2, 20) {
		v.CheckFailure("nft flush ruleset", func() { v.Exec("nft", "flush", "ruleset") })
	}
	stop()
	l.CheckNoDuplicates()
	t.Logf("the oldest grant that a datagram was accepted under was %v old; the lease is %v, and its clocks had stood still for up to %v more than that", v.OldestGrant, sarulab.Pace.Lease, v.WorstOverrun)
}

// All other directors stall at once, as on a busy machine. The remaining one serves without
// any grant, and its lease ends when its own heartbeats do.
func TestLastDirectorAcceptsOnlyWithinLease(t *testing.T) {
	need.Target(t, "bound", need.Plain)
	l, v, stop := labWithVictim(t)
	defer stop()
	v.BeginFailure()
	l.Nodes[0].Signal(syscall.SIGSTOP)
	l.Nodes[2].Signal(syscall.SIGSTOP)
	time.Sleep(5 * sarulab.Pace.Lease)
	if by := l.Ledger.Between(v.FailureStart.Add(3*sarulab.Pace.Lease), time.Now()).By; by[v.Name] == 0 || len(by) > 1 {
		t.Errorf("three leases after the others stood still %v accept; want %s alone", by, v.Name)
	}
	v.Signal(syscall.SIGSTOP)
	time.Sleep(3 * sarulab.Pace.Lease)
	for _, n := range l.Nodes {
		n.Signal(syscall.SIGCONT)
	}
	l.AwaitBuckets("all share again", l.SharedBy(3))
	v.CheckLeaseBound("the others stand still")
	stop()
	l.CheckNoDuplicates()
	t.Logf("the oldest grant was %v old", v.OldestGrant)
}

// writeBlocklistScript writes an nft script that replaces a set of many elements, and returns
// its path.
func writeBlocklistScript(l *sarulab.Lab, elements int) string {
	var b strings.Builder
	b.WriteString("table inet blocklist\ndelete table inet blocklist\ntable inet blocklist {\nset s {\ntype ipv4_addr\nelements = {")
	for i := range elements {
		fmt.Fprintf(&b, "172.%d.%d.%d,", 16+i>>16, i>>8&255, i&255)
	}
	b.WriteString("172.30.0.1 }\n}\n}\n")
	path := filepath.Join(l.Dir, "blocklist.nft")
	l.Must(os.WriteFile(path, []byte(b.String()), 0o600))
	return path
}

// Another program's nftables transactions in a loop do not extend the lease, although they
// hold the kernel's lock and a processor for half a second at a time. They do not end the
// lease early either if the engine has another processor. A busy machine may lack one, so that
// is only logged.
func TestNftablesReloadsDoNotExtendLease(t *testing.T) {
	need.Target(t, "bound", need.Plain)
	// The reloads would also stall the daemons of other tests for longer than their leases.
	need.Alone(t)
	l := sarulab.New(t, 2, "")
	l.Start()
	stop := l.StartTraffic()
	defer stop()
	v := l.Nodes[0].AsVictim()
	// If the only other director stalls too, this one goes on alone, and its heartbeats need
	// no grant.
	v.AgeAt = v.Capture.SentAge
	script, quit := writeBlocklistScript(l, sarulab.Pace.SetSize), make(chan struct{})
	var reloads int
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			select {
			case <-quit:
				return
			default:
			}
			if err := sarulab.InNamespace(v.NS, exec.Command("nft", "-f", script).Run); err == nil {
				reloads++
			}
		}
	})
	before, err := v.Status()
	l.Must(err)
	v.BeginFailure()
	time.Sleep(time.Duration(repetitions(t, 6, 30)) * time.Second)
	v.CheckLeaseBound("reloads")
	gap := l.LogTraffic("reloads", v.FailureStart).Gap
	after, err := v.Status()
	l.Must(err)
	t.Logf("beside reloads: %d fences, a gap of %v, the worst tick %g ms late, %d turns by stand-ins",
		after.ProtocolStats.Fences-before.ProtocolStats.Fences, gap.Round(time.Millisecond), after.Engine.MaxTickDelayMS, after.Engine.BackupThreadTurns)
	// A director that is stopped during the reloads still stops accepting in time.
	for i, n := 0, repetitions(t, 2, 10); i < n; i++ {
		v.CheckFailure("SIGSTOP among reloads", func() {
			v.Signal(syscall.SIGSTOP)
			time.Sleep(2 * sarulab.Pace.Lease)
			v.Signal(syscall.SIGCONT)
		})
		if i < n-1 {
			v.RestartCleanly()
		}
	}
	close(quit)
	wg.Wait()
	stop()
	l.CheckNoDuplicates()
	if reloads == 0 {
		t.Error("no reload was done: the test proves nothing")
	}
	t.Logf("%d reloads of %d elements; the oldest grant in use was %v old", reloads, sarulab.Pace.SetSize, v.OldestGrant)
}

// A firewall blocks all IP traffic of a director except the service. Heartbeats still pass as
// Ethernet frames, so the director is not taken for dead.
func TestFirewalledDirectorIsNotTakenForDead(t *testing.T) {
	need.Target(t, "bound", need.Plain)
	l := sarulab.New(t, 3, "")
	// This firewall lets no answer to a client out.
	l.EditConfig("[share]", "[share]\nprobe = \"show\"")
	l.Start()
	stop := l.StartTraffic()
	defer stop()
	v := l.Nodes[1].AsVictim()
	v.BeginFailure()
	v.Exec("nft", fmt.Sprintf("add table inet fw; add chain inet fw in { type filter hook input priority 0; policy drop; };"+
		"add rule inet fw in udp dport %d accept; add chain inet fw out { type filter hook output priority 0; policy drop; }", sarulab.ServicePort))
	time.Sleep(5 * sarulab.Pace.Lease)
	l.AwaitBuckets("three share still", l.SharedBy(3))
	v.CheckLeaseBound("a firewall")
	l.CheckSeamless("a firewall", v.FailureStart)
	if by := l.Ledger.Between(v.FailureStart.Add(3*sarulab.Pace.Lease), time.Now()).By; by[v.Name] == 0 {
		t.Errorf("%s accepts nothing any more: %v", v.Name, by)
	}
	stop()
	l.CheckNoDuplicates()
}

// One frame from the shared MAC makes the switch send all clients' frames to one port. The
// directors that no longer hear such frames give their shares to the one that does.
func TestShareMovesWhenSwitchLearnsSharedMAC(t *testing.T) {
	need.Target(t, "bound", need.Plain)
	l := sarulab.NewFlooded(t, 3)
	l.Start()
	stop := l.StartTraffic()
	defer stop()
	there, v := l.Nodes[0], l.Nodes[1].AsVictim()
	v.BeginFailure()
	l.Must(sarulab.InNamespace(there.NS, func() error { return sarulab.SendFrameFrom(sarulab.SharedMAC) }))
	l.AwaitBuckets("who gets the frames has all", func(open map[string]int) bool { return open["d1"] == 256 && len(open) == 1 })
	l.CheckFailoverGap("a poisoned switch", v.FailureStart)
	v.CheckLeaseBound("a poisoned switch")
	l.AwaitBuckets("the status says why", func(map[string]int) bool {
		st, err := v.Status()
		return err == nil && strings.Contains(st.StateReason, "hears no frames to the shared MAC")
	})
	v.BeginFailure()
	l.Must(sarulab.InNamespace(l.SwitchNS, func() error {
		return exec.Command("bridge", "fdb", "del", sarulab.SharedMAC.String(), "dev", "d1", "master").Run()
	}))
	l.AwaitBuckets("three share again", l.SharedBy(3))
	l.CheckFailoverGap("the switch has forgotten", v.FailureStart)
	stop()
	l.CheckNoDuplicates()
}

// Code that first runs when a peer dies must not have to wait for a disk.
func TestExecutableIsResidentInMemory(t *testing.T) {
	l := sarulab.New(t, 1, "")
	l.Start()
	exe := sarulab.Program(t)
	smaps, err := os.ReadFile(fmt.Sprintf("/proc/%d/smaps", l.Nodes[0].Cmd.Process.Pid))
	l.Must(err)
	mapping := regexp.MustCompile(`(?s)` + regexp.QuoteMeta(exe) + `\nSize: +(\d+).*?\nRss: +(\d+)`)
	all := mapping.FindAllStringSubmatch(string(smaps), -1)
	if len(all) == 0 {
		t.Fatalf("no mapping of %s", exe)
	}
	for _, m := range all {
		if size, resident := m[1], m[2]; size != resident {
			t.Errorf("%s of %s kB are in memory", resident, size)
		}
	}
}
