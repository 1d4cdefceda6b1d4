package checkd

import (
	"context"

	"saru/internal/task"
)

// feedWatchdog sends systemd the status and keep-alives. The status takes every lock
// that a verdict needs, so a stuck daemon falls silent and is restarted.
func (d *daemon) feedWatchdog(ctx context.Context) error {
	watchdog, _ := task.NewWatchdog(d.events.log) // Malformed settings leave the watchdog off.
	return watchdog.FeedWithStatus(ctx, func() (string, bool) { return d.status(false).Totals.Summary(), true })
}
