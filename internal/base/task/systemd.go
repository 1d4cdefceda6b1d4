package task

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	systemd "github.com/coreos/go-systemd/v22/daemon"
)

const (
	// keepAlivesPerTimeout is how many keep-alives are sent within the watchdog's timeout.
	keepAlivesPerTimeout = 3
	// maxStatusInterval is the longest time between two status lines.
	maxStatusInterval = 10 * time.Second
)

// A Watchdog sends keep-alives to systemd, which restarts a daemon that stops sending them
// (sd_watchdog_enabled(3)). Each daemon has its own rule for when it is alive.
type Watchdog struct {
	log     *slog.Logger
	timeout time.Duration
}

// NewWatchdog reads the watchdog's settings from the environment. If they are malformed, it
// returns an error and a Watchdog that is off.
func NewWatchdog(log *slog.Logger) (Watchdog, error) {
	timeout, err := systemd.SdWatchdogEnabled(false)
	if err != nil {
		return Watchdog{log: log}, fmt.Errorf("systemd's watchdog: %w", err)
	}
	return Watchdog{log, timeout}, nil
}

// Timeout returns how long systemd waits for a keep-alive, or 0 if the watchdog is off.
func (w Watchdog) Timeout() time.Duration { return w.timeout }

// Feed sends keep-alives, the first one at once, until ctx ends or checkAlive fails.
// checkAlive must block while the daemon hangs. Feed returns at once if the watchdog is off.
func (w Watchdog) Feed(ctx context.Context, checkAlive func() error) {
	for w.timeout > 0 && checkAlive() == nil {
		NotifySystemd(w.log, slog.LevelWarn, systemd.SdNotifyWatchdog)
		if !Pause(ctx, w.timeout/keepAlivesPerTimeout) {
			return
		}
	}
}

// FeedWithStatus regularly sends the line for 'systemctl status' until ctx ends, with a
// keep-alive if the watchdog is on. While the daemon hangs, status must block or return
// false. FeedWithStatus returns at once if systemd does not listen. Its error is always nil.
func (w Watchdog) FeedWithStatus(ctx context.Context, status func() (line string, alive bool)) error {
	if os.Getenv("NOTIFY_SOCKET") == "" {
		return nil
	}
	interval, keepAlive := maxStatusInterval, ""
	if w.timeout > 0 {
		interval, keepAlive = min(interval, w.timeout/keepAlivesPerTimeout), "\n"+systemd.SdNotifyWatchdog
	}
	for Pause(ctx, interval) {
		if line, alive := status(); alive {
			NotifySystemd(w.log, slog.LevelDebug, "STATUS="+line+keepAlive)
		}
	}
	return nil
}

// maxStartingTime is how long a start may take before systemd learns that it hangs. It is the
// TimeoutStartSec of syncd's unit.
const maxStartingTime = 5 * time.Minute

// FeedWatchdogWhileStarting sends keep-alives until stop is called, but at most for maxStartingTime.
// A NetworkWait may have armed the watchdog early. On a small machine that is still booting, the rest of
// the start can outlast its timeout.
func FeedWatchdogWhileStarting(ctx context.Context, log *slog.Logger) (stop func()) {
	ctx, cancel := context.WithTimeout(ctx, maxStartingTime)
	watchdog, _ := NewWatchdog(log) // Malformed settings leave the watchdog off.
	var feeding sync.WaitGroup
	feeding.Go(func() { watchdog.Feed(ctx, ctx.Err) })
	return func() {
		cancel()
		feeding.Wait()
	}
}

// NotifySystemd sends a notification (sd_notify(3)), and logs a failure at the given level.
// Without systemd it does nothing.
func NotifySystemd(log *slog.Logger, failureLevel slog.Level, state string) {
	if _, err := systemd.SdNotify(false, state); err != nil {
		log.Log(context.Background(), failureLevel, "cannot notify systemd", "err", err)
	}
}

// A NetworkWait reports that a starting daemon waits for its network.
type NetworkWait struct {
	Log        *slog.Logger
	lastReason string
}

// Report logs what is missing, unless that is as before. It tells systemd that the daemon is ready and
// alive, or the rest of the boot would wait too. So the daemon's status must be up to date first.
func (w *NetworkWait) Report(missing error) {
	reason := "waiting for the network: " + missing.Error()
	if reason != w.lastReason {
		w.Log.Warn("waiting for the network", "why", missing)
		w.lastReason = reason
	}
	NotifySystemd(w.Log, slog.LevelDebug, systemd.SdNotifyReady+"\n"+systemd.SdNotifyWatchdog+"\nSTATUS="+reason)
}
