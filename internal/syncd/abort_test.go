package syncd

import (
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"saru/internal/base/task"
	"saru/internal/syncd/engine"
	"saru/test/lib/need"
)

// 'make test-machines' has the syncd that was restored.
func TestWatchdogAbortsSyncdThatWasNotRestored(t *testing.T) {
	const envChild = "SYNCD_TEST_ABORT"
	if os.Getenv(envChild) != "" {
		d := &daemon{engine: new(engine.Engine)}
		d.controlHandler.engineHandler.Store(new(d.engine.Handler()))
		defer task.HandleAbort(slog.Default(), d.prepareForAbort)()
		must(t, syscall.Kill(os.Getpid(), syscall.SIGABRT))
		time.Sleep(time.Minute)
		return
	}
	need.Slow(t)
	child := exec.Command("/proc/self/exe", "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), envChild+"=1", "WATCHDOG_USEC=30000000")
	began := time.Now()
	if out, err := child.CombinedOutput(); !strings.Contains(string(out), "SIGABRT: abort") {
		t.Errorf("no abort with stack traces: %v\n%s", err, out)
	}
	if took := time.Since(began); took < restoreProofTime {
		t.Errorf("the peers had only %v to prove a restore", took)
	}
}
