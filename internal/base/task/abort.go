package task

import (
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	systemd "github.com/coreos/go-systemd/v22/daemon"
)

// HandleAbort handles the SIGABRT of systemd's watchdog, until stop is called. Without that watchdog
// it does nothing. The abort waits for prepare, which may be nil. If prepare hangs, systemd sends
// SIGKILL after TimeoutAbortSec.
//
// The watchdog also aborts a daemon that works, if the clock jumps after a pause or at a restored
// snapshot. That daemon ends without stack traces and a core dump, which would only delay its restart.
func HandleAbort(log *slog.Logger, prepare func()) (stop func()) {
	timeout, err := systemd.SdWatchdogEnabled(false)
	if err != nil || timeout == 0 {
		return func() {}
	}
	aborts := make(chan os.Signal, 1)
	signal.Notify(aborts, syscall.SIGABRT)
	began := time.Now()
	// Nobody joins this goroutine, since a daemon may exit while prepare waits.
	go func() {
		isAborted, wasPaused := awaitAbort(aborts, began, timeout)
		if !isAborted {
			return
		}
		lastSignal := syscall.SIGABRT
		if wasPaused {
			log.Warn("systemd's watchdog restarts this daemon, because it or its machine was paused")
			lastSignal = syscall.SIGKILL
		}
		if prepare != nil {
			prepare()
		}
		signal.Stop(aborts)
		_ = syscall.Kill(os.Getpid(), lastSignal) // A process may always signal itself.
	}()
	return func() {
		signal.Stop(aborts)
		close(aborts)
	}
}

// awaitAbort returns at a signal, or when aborts is closed. It also reports whether the whole
// process has just stood still for more than half of the watchdog's timeout.
func awaitAbort(aborts <-chan os.Signal, lastRan time.Time, timeout time.Duration) (isAborted, wasPaused bool) {
	ticker := time.NewTicker(timeout / 10)
	defer ticker.Stop()
	var wokeAt time.Time
	for {
		select {
		case _, isAborted = <-aborts:
			return isAborted, time.Since(lastRan) > timeout/2 || time.Since(wokeAt) < timeout/2
		case <-ticker.C:
			now := time.Now()
			if now.Sub(lastRan) > timeout/2 {
				wokeAt = now
			}
			lastRan = now
		}
	}
}
