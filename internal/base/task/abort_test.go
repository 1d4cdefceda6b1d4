package task

import (
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"
)

// syncd's tests have the abort of a daemon that was not paused.
func TestAbortAfterAPauseNamesItInsteadOfDumpingStacks(t *testing.T) {
	const envChild = "TASK_TEST_ABORT"
	if os.Getenv(envChild) != "" {
		defer HandleAbort(slog.Default(), func() { slog.Info("prepared") })()
		exec.Command("sh", "-c", "kill -STOP $PPID; sleep 1; kill -ABRT $PPID; kill -CONT $PPID").Run()
		time.Sleep(time.Minute)
		return
	}
	child := exec.Command("/proc/self/exe", "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), envChild+"=1", "WATCHDOG_USEC=1000000")
	out, err := child.CombinedOutput()
	for text, want := range map[string]bool{"was paused": true, "prepared": true, "goroutine": false} {
		if strings.Contains(string(out), text) != want {
			t.Errorf("the output has %q: %v, want %v\n%s", text, !want, want, out)
		}
	}
	if !child.ProcessState.Sys().(syscall.WaitStatus).Signaled() {
		t.Errorf("the process ended with %v, want a signal", err)
	}
}
