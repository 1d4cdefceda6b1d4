package saru

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"saru/internal/base/task"
	"saru/internal/daemon/control"
	"saru/internal/saru/api"
	"saru/internal/saru/verdict"
	"saru/membership"
)

const (
	// systemdStatusInterval is how often the line in 'systemctl status' is brought up to date while
	// it names a problem.
	systemdStatusInterval = 3 * time.Second
	// healthyStatusInterval is the like for a healthy line, while no share's verdict changes.
	healthyStatusInterval = time.Minute
)

// feedWatchdog feeds systemd's watchdog for as long as the engine answers. A daemon that hangs
// holds no lease, and is better restarted.
func (rs *runningShare) feedWatchdog(ctx context.Context) error {
	return feedWatchdog(ctx, rs.log, func() error { return rs.engine.WithCore(ctx, func(*membership.Core, time.Duration) {}) })
}

// feedWatchdog notifies systemd's watchdog, if there is one, three times in each of its
// periods (sd_watchdog_enabled(3)). alive blocks while the daemon hangs, and fails only when
// ctx has ended.
func feedWatchdog(ctx context.Context, log *slog.Logger, alive func() error) error {
	watchdog, err := task.NewWatchdog(log)
	watchdog.Feed(ctx, alive)
	return err
}

// sleepAndFeedWatchdog waits for d, and feeds systemd's watchdog meanwhile. It is used between
// attempts to restart a share, when no engine runs.
func sleepAndFeedWatchdog(ctx context.Context, log *slog.Logger, d time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	_ = feedWatchdog(ctx, log, ctx.Err) // A malformed WATCHDOG_USEC has already failed the first start.
	<-ctx.Done()
}

// reportHealthToSystemd keeps the line of 'saru health' in 'systemctl status' until ctx ends.
// It asks the control socket, which answers for all shares, whether they run or wait. A whole
// status is costly, so a healthy line stands until verdictChanges gets a value.
func reportHealthToSystemd(ctx context.Context, log *slog.Logger, socket string, verdictChanges <-chan struct{}) {
	if os.Getenv("NOTIFY_SOCKET") == "" {
		return
	}
	// systemd drops a notification of more than PIPE_BUF bytes.
	const maxChars = 1000
	client := control.NewClient(socket)
	for ctx.Err() == nil {
		var st api.Status
		interval := systemdStatusInterval
		if client.Get(ctx, "/status", &st) == nil {
			h := st.Health()
			notifySystemd(log, fmt.Sprintf("STATUS=%.*s", maxChars, strings.ReplaceAll(h.Line(), "\n", "; ")))
			if h.Level == verdict.Healthy {
				interval = healthyStatusInterval
			}
		}
		select {
		case <-ctx.Done():
		case <-verdictChanges:
		case <-time.After(task.UntilNextPeriod(interval)):
		}
	}
}

// notifySystemd sends a notification (sd_notify(3)). Without systemd it does nothing.
func notifySystemd(log *slog.Logger, state string) {
	task.NotifySystemd(log, slog.LevelWarn, state)
}
