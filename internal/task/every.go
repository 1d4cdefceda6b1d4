package task

import (
	"context"
	"time"
)

// Every calls do each d until ctx ends, and then returns nil.
func Every(ctx context.Context, d time.Duration, do func()) error {
	t := time.NewTicker(d)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
			do()
		}
	}
}
