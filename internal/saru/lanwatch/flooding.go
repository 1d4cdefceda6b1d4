package lanwatch

import (
	"context"
	"time"

	"saru/internal/task"
)

// unfloodedFor is how long flooded frames may be missing before it counts as a fault.
const unfloodedFor = 5 * time.Second

const unflooded = "other directors' UDP heartbeats arrive, but their frames to the shared MAC do not: " +
	"the switch does not flood them or clients' packets. Enable unknown unicast flooding, or use share.mode = \"forward\""

// WatchFlooding detects a switch that floods to no director, until ctx ends. The
// protocol notices missing frames only if another director receives them.
func (w *Watcher) WatchFlooding(ctx context.Context) error {
	since := time.Now()
	for task.NextRound(ctx, time.Second) {
		deaf, err := w.Engine.Unflooded(ctx)
		if err != nil {
			return nil // only when ctx ended
		}
		says := ""
		switch {
		case !deaf:
			since = time.Now()
		case time.Since(since) >= unfloodedFor:
			says = unflooded
		}
		w.report(NoFlooding, says)
	}
	return nil
}
