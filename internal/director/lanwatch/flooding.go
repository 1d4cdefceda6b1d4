package lanwatch

import (
	"context"
	"time"

	"saru/internal/task"
)

// unfloodedFor is for how long no frame may come to the shared MAC until people are told.
const unfloodedFor = 5 * time.Second

const unflooded = "other directors' UDP heartbeats arrive, but their frames to the shared MAC do not: " +
	"the switch does not flood them or clients' packets. Enable unknown unicast flooding, or use share.mode = \"forward\""

// WatchFlooding tells of a switch that floods to no director. One that hears no frames
// while another does gives its share away; where none does, nobody would say anything.
func (w *Watcher) WatchFlooding(ctx context.Context) error {
	since := time.Now()
	for task.Pause(ctx, time.Second) {
		deaf, err := w.Protocol.Unflooded(ctx)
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
