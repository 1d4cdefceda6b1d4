package lanwatch

import (
	"context"
	"time"

	"saru/internal/saru/fault"
	"saru/internal/task"
)

// unfloodedFor is how long flooded frames may be missing before it counts as a fault.
const unfloodedFor = 5 * time.Second

const (
	noFloodingMessage = "other directors' UDP heartbeats arrive, but their frames to the shared MAC do not: " +
		"the switch does not flood them or clients' packets."
	noFloodingRemedy = `Enable unknown unicast flooding, or use share.mode = "forward"`
)

// WatchFlooding detects a switch that floods to no director, until ctx ends. The
// protocol notices missing frames only if another director receives them.
func (w *Watcher) WatchFlooding(ctx context.Context) error {
	since := time.Now()
	for task.NextRound(ctx, time.Second) {
		deaf, err := w.Engine.Unflooded(ctx)
		if err != nil {
			return nil // only when ctx ended
		}
		f := fault.Fault{Source: fault.Flooding, Effect: fault.Warn}
		switch {
		case !deaf:
			since = time.Now()
		case time.Since(since) >= unfloodedFor:
			f.Message, f.Remedy = noFloodingMessage, noFloodingRemedy
		}
		w.Engine.SetFault(ctx, f)
	}
	return nil
}
