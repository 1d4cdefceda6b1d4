package syncd

import (
	"context"
	"log/slog"
	"os"
	"time"

	sd "github.com/coreos/go-systemd/v22/daemon"

	"saru/internal/syncd/engine"
	"saru/internal/task"
)

const (
	stateStopping = sd.SdNotifyStopping
	// statusEvery is how often systemd gets the status line.
	statusEvery = 10 * time.Second
)

// A watchdog sends systemd the status and keep-alives, as long as the engine's
// locks can be taken and its updates go out. Otherwise it falls silent, and systemd
// restarts syncd. It is a task.
type watchdog struct {
	log    *slog.Logger
	engine *engine.Engine
	every  time.Duration
	limit  time.Duration // 0: systemd's watchdog is off
}

// newWatchdog returns nil where systemd does not listen.
func newWatchdog(log *slog.Logger, e *engine.Engine) *watchdog {
	if os.Getenv("NOTIFY_SOCKET") == "" {
		return nil
	}
	w := &watchdog{log: log, engine: e, every: statusEvery}
	limit, err := sd.SdWatchdogEnabled(false)
	if err != nil {
		log.Warn("cannot read systemd's watchdog settings", "err", err)
	}
	if limit > 0 {
		w.limit, w.every = limit, min(limit/3, statusEvery)
	}
	return w
}

// Run notifies until ctx ends.
func (w *watchdog) Run(ctx context.Context) error {
	var before progress
	return task.Every(ctx, w.every, func() {
		line := w.engine.Summary() // blocks if a lock is stuck
		waiting, done := w.engine.Backlog()
		now := progress{time.Now(), waiting, done}
		if now.stuckSince(&before, w.limit) {
			w.log.Error("sending to peers is stuck; systemd's watchdog will restart syncd", "waiting", now.waiting)
			return
		}
		if now.done != before.done || before.waiting == 0 || now.waiting == 0 {
			before = now
		}
		state := "STATUS=" + line
		if w.limit > 0 {
			state += "\n" + sd.SdNotifyWatchdog
		}
		notify(w.log, state)
	})
}

// Ready is always closed.
func (w *watchdog) Ready() <-chan struct{} { return task.Func{}.Ready() }

func (w *watchdog) String() string { return "watchdog" }

// progress is a sample of the queue to the peers.
type progress struct {
	at      time.Time
	waiting int
	done    uint64
}

// stuckSince reports whether updates have waited for half of limit without any
// being sent.
func (p *progress) stuckSince(before *progress, limit time.Duration) bool {
	return limit > 0 && p.waiting > 0 && p.done == before.done && before.waiting > 0 && p.at.Sub(before.at) > limit/2
}

func notify(log *slog.Logger, state string) {
	if _, err := sd.SdNotify(false, state); err != nil {
		log.Debug("cannot notify systemd", "err", err)
	}
}
