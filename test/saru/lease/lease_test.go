package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"saru/test/need"
)

// These tests check invariants 1 to 3 with packet captures, whatever is done to a director.
// Each datagram that it accepts arrives within a lease after it sent a heartbeat that was
// granted by then. A heartbeat needs no grant if the others had fallen silent. No datagram is
// accepted twice, and soon all are accepted again.

// timerSlack is by how much a kernel timer may be late: 6 jiffies at 250 Hz.
const timerSlack = 24 * time.Millisecond

// A victim is a director that a test makes fail, with a capture of its heartbeats.
type victim struct {
	*node
	capture *capture
	// ageAt returns the age of the grant under which a packet was accepted at the given time.
	ageAt  func(time.Time) time.Duration
	clocks *clockStalls
	// failureStart is when the current failure began.
	failureStart time.Time
	// oldestGrant is the greatest result of ageAt so far.
	oldestGrant time.Duration
	// worstOverrun is the longest overrun of a lease that a stall of the clocks has excused.
	worstOverrun time.Duration
}

func (n *node) asVictim() *victim {
	c := n.startCapture()
	v := &victim{node: n, capture: c, ageAt: c.grantAge, clocks: n.watchClocks()}
	// Every lease that is valid after this pause was granted while the capture ran.
	time.Sleep(2 * pace.lease)
	return v
}

// labWithVictim starts three directors under traffic, and picks one as the victim. stop ends
// the traffic.
func labWithVictim(t *testing.T) (l *lab, v *victim, stop func()) {
	t.Helper()
	l = newLab(t, 3, "")
	l.start()
	stop = l.startTraffic()
	return l, l.nodes[1].asVictim(), stop
}

// beginFailure marks the start of one failure.
func (v *victim) beginFailure() {
	v.failureStart = time.Now()
	v.capture.forgetBefore(v.failureStart.Add(-2 * pace.lease))
}

// checkLeaseBound checks that v had a valid lease for every datagram that it has accepted
// since beginFailure.
func (v *victim) checkLeaseBound(what string) {
	v.Helper()
	late := 0
	for _, t := range v.ledger.ArrivedAt(v.name, v.failureStart) {
		age := v.ageAt(t)
		v.oldestGrant = max(v.oldestGrant, age)
		if !v.isLeaseOverdue(t, age) {
			continue
		}
		if late++; late <= 5 {
			v.Errorf("%s: %s accepted a datagram at %s, when the newest heartbeat granted to it was sent %v before; the clocks had stood still for %v",
				what, v.name, formatSeconds(t), age, v.clocks.stallAt(t))
		}
	}
	if late > 0 {
		v.Errorf("%s: so it did with %d datagrams in all; the capture missed %d frames", what, late, v.capture.missedFrames())
	}
}

// isLeaseOverdue reports whether every lease must have ended at t, given the age of the newest
// grant. It allows for the stalls of an emulated machine's clocks.
func (v *victim) isLeaseOverdue(t time.Time, age time.Duration) bool {
	over := age - pace.lease - timerSlack
	if over <= 0 || !emulated {
		return over > 0
	}
	stood := v.clocks.stallAt(t)
	if over <= stood {
		v.worstOverrun = max(v.worstOverrun, over)
	}
	return over > stood
}

// repetitions returns how often a failure is repeated, each time at another moment of the
// daemon's work.
func repetitions(t *testing.T, brief, all int) int {
	switch {
	case emulated:
		return brief / 2
	case !need.LongForm(t):
		return brief
	}
	return all
}

// randomDuration returns a duration below most. Waiting for it lets a failure hit any moment
// of the daemon's work.
func randomDuration(most time.Duration) time.Duration { return time.Duration(rand.Int64N(int64(most))) }

func TestDirectorAcceptsOnlyWithinLease(t *testing.T) {
	need.Quick(t)
	need.Target(t, "bound", need.Plain)
	l, v, stop := labWithVictim(t)
	defer stop()

	for i, n := 0, repetitions(t, 4, 40); i < n; i++ {
		// The pauses range from one that nobody notices to one that costs the director its
		// share.
		hold := 3 * pace.lease * time.Duration(i+1) / time.Duration(n)
		v.checkFailure(fmt.Sprintf("SIGSTOP for %v", hold.Round(time.Millisecond)), func() {
			v.signal(syscall.SIGSTOP)
			time.Sleep(hold)
			v.signal(syscall.SIGCONT)
		})
		if hold > pace.lease && i < n-1 {
			// A director that loses its lease repeatedly waits longer each time.
			v.restartCleanly()
		}
	}
	for range repetitions(t, 2, 20) {
		v.checkFailure("SIGKILL", func() {
			v.kill()
			l.awaitBuckets("taken over", l.sharedBy(2))
			v.start()
		})
	}
	for range repetitions(t, 2, 20) {
		v.checkFailure("nft flush ruleset", func() { v.exec("nft", "flush", "ruleset") })
	}
	stop()
	l.checkNoDuplicates()
	t.Logf("the oldest grant that a datagram was accepted under was %v old; the lease is %v, and its clocks had stood still for up to %v more than that", v.oldestGrant, pace.lease, v.worstOverrun)
}

// All other directors stall at once, as on a busy machine. The remaining one serves without
// any grant, and its lease ends when its own heartbeats do.
func TestLastDirectorAcceptsOnlyWithinLease(t *testing.T) {
	need.Target(t, "bound", need.Plain)
	l, v, stop := labWithVictim(t)
	defer stop()
	v.beginFailure()
	l.nodes[0].signal(syscall.SIGSTOP)
	l.nodes[2].signal(syscall.SIGSTOP)
	time.Sleep(5 * pace.lease)
	if by := l.ledger.Between(v.failureStart.Add(3*pace.lease), time.Now()).By; by[v.name] == 0 || len(by) > 1 {
		t.Errorf("three leases after the others stood still %v accept; want %s alone", by, v.name)
	}
	v.signal(syscall.SIGSTOP)
	time.Sleep(3 * pace.lease)
	for _, n := range l.nodes {
		n.signal(syscall.SIGCONT)
	}
	l.awaitBuckets("all share again", l.sharedBy(3))
	v.checkLeaseBound("the others stand still")
	stop()
	l.checkNoDuplicates()
	t.Logf("the oldest grant was %v old", v.oldestGrant)
}

// checkFailure makes v fail at a random moment, and checks the lease bound until all directors
// share again.
func (v *victim) checkFailure(what string, happen func()) {
	v.Helper()
	v.beginFailure()
	time.Sleep(randomDuration(pace.lease / 3))
	happen()
	time.Sleep(2 * pace.lease)
	v.awaitBuckets("all share again after "+what, v.sharedBy(len(v.nodes)))
	v.checkFailoverGap(what, v.failureStart)
	v.checkLeaseBound(what)
}

// restartCleanly stops v by SIGTERM and starts it again. It does not look for leftovers: while
// a test reloads nftables in a loop, nft would wait for minutes to read an unchanged ruleset.
func (v *victim) restartCleanly() {
	v.Helper()
	v.signal(syscall.SIGTERM)
	if code := v.wait(); code != 0 {
		v.Errorf("exit status %d after SIGTERM", code)
	}
	v.start()
	v.awaitBuckets("all share after a restart", v.sharedBy(len(v.nodes)))
}

// writeBlocklistScript writes an nft script that replaces a set of many elements, and returns
// its path.
func (l *lab) writeBlocklistScript(elements int) string {
	var b strings.Builder
	b.WriteString("table inet blocklist\ndelete table inet blocklist\ntable inet blocklist {\nset s {\ntype ipv4_addr\nelements = {")
	for i := range elements {
		fmt.Fprintf(&b, "172.%d.%d.%d,", 16+i>>16, i>>8&255, i&255)
	}
	b.WriteString("172.30.0.1 }\n}\n}\n")
	path := filepath.Join(l.dir, "blocklist.nft")
	l.must(os.WriteFile(path, []byte(b.String()), 0o600))
	return path
}

// Another program's nftables transactions in a loop do not extend the lease, although they
// hold the kernel's lock and a processor for half a second at a time. They do not end the
// lease early either if the engine has another processor. A busy machine may lack one, so that
// is only logged.
func TestNftablesReloadsDoNotExtendLease(t *testing.T) {
	need.Target(t, "bound", need.Plain)
	l := newLab(t, 2, "")
	l.start()
	stop := l.startTraffic()
	defer stop()
	v := l.nodes[0].asVictim()
	// If the only other director stalls too, this one goes on alone, and its heartbeats need
	// no grant.
	v.ageAt = v.capture.sentAge
	script, quit := l.writeBlocklistScript(pace.setSize), make(chan struct{})
	var reloads int
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			select {
			case <-quit:
				return
			default:
			}
			if err := inNamespace(v.ns, exec.Command("nft", "-f", script).Run); err == nil {
				reloads++
			}
		}
	})
	before, err := v.status()
	l.must(err)
	v.beginFailure()
	time.Sleep(time.Duration(repetitions(t, 6, 30)) * time.Second)
	v.checkLeaseBound("reloads")
	gap := l.logTraffic("reloads", v.failureStart).Gap
	after, err := v.status()
	l.must(err)
	t.Logf("beside reloads: %d fences, a gap of %v, the worst tick %g ms late, %d turns by stand-ins",
		after.ProtocolStats.Fences-before.ProtocolStats.Fences, gap.Round(time.Millisecond), after.Engine.MaxTickDelayMS, after.Engine.BackupThreadTurns)
	// A director that is stopped during the reloads still stops accepting in time.
	for i, n := 0, repetitions(t, 2, 10); i < n; i++ {
		v.checkFailure("SIGSTOP among reloads", func() {
			v.signal(syscall.SIGSTOP)
			time.Sleep(2 * pace.lease)
			v.signal(syscall.SIGCONT)
		})
		if i < n-1 {
			v.restartCleanly()
		}
	}
	close(quit)
	wg.Wait()
	stop()
	l.checkNoDuplicates()
	if reloads == 0 {
		t.Error("no reload was done: the test proves nothing")
	}
	t.Logf("%d reloads of %d elements; the oldest grant in use was %v old", reloads, pace.setSize, v.oldestGrant)
}

// A firewall blocks all IP traffic of a director except the service. Heartbeats still pass as
// Ethernet frames, so the director is not taken for dead.
func TestFirewalledDirectorIsNotTakenForDead(t *testing.T) {
	need.Target(t, "bound", need.Plain)
	l := newLab(t, 3, "")
	// This firewall lets no answer to a client out.
	l.editConfig("[share]", "[share]\nprobe = \"show\"")
	l.start()
	stop := l.startTraffic()
	defer stop()
	v := l.nodes[1].asVictim()
	v.beginFailure()
	v.exec("nft", fmt.Sprintf("add table inet fw; add chain inet fw in { type filter hook input priority 0; policy drop; };"+
		"add rule inet fw in udp dport %d accept; add chain inet fw out { type filter hook output priority 0; policy drop; }", servicePort))
	time.Sleep(5 * pace.lease)
	l.awaitBuckets("three share still", l.sharedBy(3))
	v.checkLeaseBound("a firewall")
	l.checkSeamless("a firewall", v.failureStart)
	if by := l.ledger.Between(v.failureStart.Add(3*pace.lease), time.Now()).By; by[v.name] == 0 {
		t.Errorf("%s accepts nothing any more: %v", v.name, by)
	}
	stop()
	l.checkNoDuplicates()
}

// One frame from the shared MAC makes the switch send all clients' frames to one port. The
// directors that no longer hear such frames give their shares to the one that does.
func TestShareMovesWhenSwitchLearnsSharedMAC(t *testing.T) {
	need.Target(t, "bound", need.Plain)
	l := newLab(t, 3, "")
	l.start()
	stop := l.startTraffic()
	defer stop()
	there, v := l.nodes[0], l.nodes[1].asVictim()
	v.beginFailure()
	l.must(inNamespace(there.ns, func() error { return sendFrameFrom(sharedMAC) }))
	l.awaitBuckets("who gets the frames has all", func(open map[string]int) bool { return open["d1"] == 256 && len(open) == 1 })
	l.checkFailoverGap("a poisoned switch", v.failureStart)
	v.checkLeaseBound("a poisoned switch")
	l.awaitBuckets("the status says why", func(map[string]int) bool {
		st, err := v.status()
		return err == nil && strings.Contains(st.StateReason, "hears no frames to the shared MAC")
	})
	v.beginFailure()
	l.must(inNamespace(l.switchNS, func() error {
		return exec.Command("bridge", "fdb", "del", sharedMAC.String(), "dev", "d1", "master").Run()
	}))
	l.awaitBuckets("three share again", l.sharedBy(3))
	l.checkFailoverGap("the switch has forgotten", v.failureStart)
	stop()
	l.checkNoDuplicates()
}

var sharedMAC = net.HardwareAddr{0x02, 0x00, 0x5e, 0x00, 0x01, 0x01}

// sendFrameFrom sends one frame with the given source MAC to a MAC that nobody has.
func sendFrameFrom(mac net.HardwareAddr) error {
	frame := append(net.HardwareAddr{2, 0, 0, 0, 0, 9}, mac...)
	frame = append(frame, 0x88, 0xb6) // local experimental 2 (IEEE Std 802)
	return sendFrame(append(frame, make([]byte, 46)...))
}

// sendFrame sends an Ethernet frame out of eth0.
func sendFrame(frame []byte) error { return sendFrames(frame, 1) }

// sendFrames sends the same frame many times.
func sendFrames(frame []byte, count int) error {
	ifi, err := net.InterfaceByName("eth0")
	if err != nil {
		return err
	}
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	for range count {
		err = errors.Join(err, unix.Sendto(fd, frame, 0, &unix.SockaddrLinklayer{Ifindex: ifi.Index, Halen: 6}))
	}
	return err
}

// Code that first runs when a peer dies must not have to wait for a disk.
func TestExecutableIsResidentInMemory(t *testing.T) {
	l := newLab(t, 1, "")
	l.start()
	exe, err := os.Executable()
	l.must(err)
	smaps, err := os.ReadFile(fmt.Sprintf("/proc/%d/smaps", l.nodes[0].cmd.Process.Pid))
	l.must(err)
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
