package syncd

import (
	"context"
	"log/slog"
	"time"

	sd "github.com/coreos/go-systemd/v22/daemon"

	"saru/internal/base/task"
	"saru/internal/syncd/engine"
)

const systemdStateStopping = sd.SdNotifyStopping

// feedWatchdog sends systemd the status and keep-alives until ctx ends, as long as the
// engine's locks can be taken and its updates go out. Otherwise it sends nothing, and systemd
// restarts syncd.
func feedWatchdog(ctx context.Context, log *slog.Logger, e *engine.Engine) error {
	watchdog, err := task.NewWatchdog(log)
	if err != nil {
		log.Warn("cannot read systemd's watchdog settings", "err", err)
	}
	var before sendQueueSample
	return watchdog.FeedWithStatus(ctx, func() (line string, alive bool) {
		line = e.Summary() // This blocks if a lock is stuck.
		waiting, done := e.SendBacklog()
		now := sendQueueSample{time.Now(), waiting, done}
		if now.isStuckSince(&before, watchdog.Timeout()) {
			log.Error("sending to peers is stuck; systemd's watchdog will restart syncd", "waiting", now.updatesWaiting)
			return "", false
		}
		if now.updatesSent != before.updatesSent || before.updatesWaiting == 0 || now.updatesWaiting == 0 {
			before = now
		}
		return line, true
	})
}

// restoreProofTime is how long an aborted syncd waits for a peer to prove a restored snapshot.
const restoreProofTime = 1500 * time.Millisecond

// prepareForAbort lets a restored syncd delete the snapshot's entries, which its next run could not
// tell from current ones.
func (d *daemon) prepareForAbort() {
	time.Sleep(restoreProofTime)
	// The handler is published once d.engine is complete.
	if d.controlHandler.engineHandler.Load() != nil && d.engine.IsRestored() {
		// The process exits when the entries are gone.
		select {}
	}
}

// A sendQueueSample holds the counts of the queue of updates to the peers at one moment. The
// watchdog compares two samples to see whether sending is stuck.
type sendQueueSample struct {
	takenAt        time.Time
	updatesWaiting int
	updatesSent    uint64
}

// isStuckSince reports whether updates have waited for half of limit without any
// being sent.
func (s *sendQueueSample) isStuckSince(before *sendQueueSample, limit time.Duration) bool {
	return limit > 0 && s.updatesWaiting > 0 && s.updatesSent == before.updatesSent && before.updatesWaiting > 0 && s.takenAt.Sub(before.takenAt) > limit/2
}

func notifySystemd(log *slog.Logger, state string) {
	task.NotifySystemd(log, slog.LevelDebug, state)
}
