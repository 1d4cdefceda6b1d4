package syncd

import (
	"context"
	"log/slog"
	"time"

	sd "github.com/coreos/go-systemd/v22/daemon"

	"saru/internal/syncd/engine"
	"saru/internal/task"
)

const stateStopping = sd.SdNotifyStopping

// feedWatchdog sends systemd the status and keep-alives until ctx ends, as long as the
// engine's locks can be taken and its updates go out. Otherwise it sends nothing, and systemd
// restarts syncd.
func feedWatchdog(ctx context.Context, log *slog.Logger, e *engine.Engine) error {
	watchdog, err := task.NewWatchdog(log)
	if err != nil {
		log.Warn("cannot read systemd's watchdog settings", "err", err)
	}
	var before queueSample
	return watchdog.FeedWithStatus(ctx, func() (line string, alive bool) {
		line = e.Summary() // This blocks if a lock is stuck.
		waiting, done := e.Backlog()
		now := queueSample{time.Now(), waiting, done}
		if now.isStuckSince(&before, watchdog.Timeout()) {
			log.Error("sending to peers is stuck; systemd's watchdog will restart syncd", "waiting", now.waiting)
			return "", false
		}
		if now.done != before.done || before.waiting == 0 || now.waiting == 0 {
			before = now
		}
		return line, true
	})
}

// queueSample is a sample of the queue to the peers.
type queueSample struct {
	at      time.Time
	waiting int
	done    uint64
}

// isStuckSince reports whether updates have waited for half of limit without any
// being sent.
func (p *queueSample) isStuckSince(before *queueSample, limit time.Duration) bool {
	return limit > 0 && p.waiting > 0 && p.done == before.done && before.waiting > 0 && p.at.Sub(before.at) > limit/2
}

func notifySystemd(log *slog.Logger, state string) {
	task.NotifySystemd(log, slog.LevelDebug, state)
}
