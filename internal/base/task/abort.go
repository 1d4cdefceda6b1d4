package task

import (
	"os"
	"os/signal"
	"syscall"

	systemd "github.com/coreos/go-systemd/v22/daemon"
)

// BeforeAbort makes the SIGABRT of systemd's watchdog wait for prepare, until stop is called. Without
// that watchdog it does nothing. If prepare hangs, systemd sends SIGKILL after TimeoutAbortSec.
//
// The watchdog also aborts a daemon that works, if the clock jumps at a restored snapshot.
func BeforeAbort(prepare func()) (stop func()) {
	if timeout, err := systemd.SdWatchdogEnabled(false); err != nil || timeout == 0 {
		return func() {}
	}
	aborts := make(chan os.Signal, 1)
	signal.Notify(aborts, syscall.SIGABRT)
	// Nobody joins this goroutine, since a daemon may exit while prepare waits.
	go func() {
		if _, isAborted := <-aborts; isAborted {
			prepare()
			signal.Stop(aborts)
			_ = syscall.Kill(os.Getpid(), syscall.SIGABRT) // A process may always signal itself.
		}
	}()
	return func() {
		signal.Stop(aborts)
		close(aborts)
	}
}
