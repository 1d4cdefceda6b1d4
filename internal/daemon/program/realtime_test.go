package program

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"saru/test/need"
)

// enterRealTime makes the test's thread real-time. The thread ends with the test.
func enterRealTime(t testing.TB) {
	need.RealTimeClass(t)
	runtime.LockOSThread()
	if err := unix.SchedSetAttr(0, &unix.SchedAttr{Policy: unix.SCHED_RR, Priority: 1}, 0); err != nil {
		t.Fatal(err)
	}
}

// Field 41 of /proc/self/stat is the scheduling policy.
func TestProgramOfRealTimeDaemonIsOrdinary(t *testing.T) {
	enterRealTime(t)
	for _, throughShell := range []bool{false, true} {
		c := Command{Args: sh(`test -e /proc/$$/fd/3 && echo gate; cut -d' ' -f41 /proc/$$/stat`), ThroughShell: throughShell}
		if r, err := c.Run(t.Context()); r.FirstLine() != "0" {
			t.Errorf("through a shell %v: %q, %v", throughShell, r.Output, err)
		}
	}
	p, err := Command{Args: sh(":"), ThroughShell: true}.start()
	if err != nil {
		t.Fatal(err)
	}
	if err := p.wait(t.Context(), false); err != nil || len(p.ExtraFiles) != 1 {
		t.Errorf("the shell had %d gates: %v", len(p.ExtraFiles), err)
	}
}

// The daemon waits only for a real-time child, and the program runs only as an ordinary one.
func TestShellStaysRealTimeUntilAfterItsExec(t *testing.T) {
	enterRealTime(t)
	for _, refusal := range []error{nil, syscall.EPERM} {
		mark := filepath.Join(t.TempDir(), "ran")
		args := append(shellPrefix(true, true), "touch", mark)
		cmd := exec.Command(args[0], args[1:]...)
		err := startThroughGate(cmd, func(pid int) error {
			if attr, err := unix.SchedGetAttr(pid, 0); err != nil || attr.Policy != unix.SCHED_RR {
				t.Errorf("after its exec the shell has %+v, %v", attr, err)
			}
			return errors.Join(makeOrdinary(pid), refusal)
		})
		if err == nil {
			err = cmd.Wait()
		}
		if _, missing := os.Stat(mark); !errors.Is(err, refusal) || (missing == nil) != (refusal == nil) {
			t.Errorf("with the refusal %v: %v, %v", refusal, err, missing)
		}
	}
}

// BenchmarkStartBesideBusyLoops reports the longest time for which a start holds a real-time
// thread, while busy loops share its processor. Run it with -benchtime 10x.
func BenchmarkStartBesideBusyLoops(b *testing.B) {
	runtime.LockOSThread()
	var allowed, first unix.CPUSet
	if err := unix.SchedGetaffinity(0, &allowed); err != nil {
		b.Fatal(err)
	}
	for cpu := 0; first.Count() == 0; cpu++ {
		if allowed.IsSet(cpu) {
			first.Set(cpu)
		}
	}
	if err := unix.SchedSetaffinity(0, &first); err != nil {
		b.Fatal(err)
	}
	enterRealTime(b)
	for range 30 {
		loop := exec.CommandContext(b.Context(), "sh", "-c", "while :; do :; done")
		loop.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		if err := startWithoutRealTime(loop); err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { _ = loop.Wait() })
	}
	timeStart := func(throughShell bool) time.Duration {
		began := time.Now()
		p, err := Command{Args: []string{"/bin/true"}, ThroughShell: throughShell}.start()
		took := time.Since(began)
		if err != nil || p.wait(b.Context(), false) != nil {
			b.Fatal("the program failed: ", err)
		}
		return took
	}
	var gated, ordinary []time.Duration
	for b.Loop() {
		gated, ordinary = append(gated, timeStart(true)), append(ordinary, timeStart(false))
	}
	b.ReportMetric(slices.Max(gated).Seconds()*1000, "ms-gated")
	b.ReportMetric(slices.Max(ordinary).Seconds()*1000, "ms-ordinary")
	b.ReportMetric(float64(slices.Max(ordinary))/float64(slices.Max(gated)), "ordinary/gated")
}

// A daemon may be real-time by RLIMIT_RTPRIO alone, as in a container. It cannot change the class
// of another user's process then.
func TestProgramOfAnotherUserRunsWithoutCapSysNice(t *testing.T) {
	need.Capabilities(t, unix.CAP_SETUID)
	enterRealTime(t)
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var caps [2]unix.CapUserData
	if err := unix.Capget(&header, &caps[0]); err != nil {
		t.Fatal(err)
	}
	caps[0].Effective &^= 1 << unix.CAP_SYS_NICE
	if err := unix.Capset(&header, &caps[0]); err != nil {
		t.Fatal(err)
	}
	c := Command{Args: sh(`cut -d' ' -f41 /proc/$$/stat`), ThroughShell: true, User: "nobody"}
	if r, err := c.Run(t.Context()); r.FirstLine() != "0" {
		t.Errorf("%q, %v", r.Output, err)
	}
}
