package source

import (
	"context"
	"time"

	"saru/internal/task"
)

// A Repairer is a Kernel that notices when events are lost, and then compares its table
// with the mirror.
type Repairer interface {
	// AwaitRepair waits for a comparison that began after all losses so far.
	AwaitRepair(ctx context.Context) error
}

// repairPoll is how often AwaitRepair looks whether the comparison has ended.
const repairPoll = 10 * time.Millisecond

// AwaitRepair implements Repairer. A new source begins with a comparison of its own, so
// after a switch the wait starts again.
func (s *Switch) AwaitRepair(ctx context.Context) error {
	for {
		a := s.now.Load()
		var err error
		switch {
		case a.bpf != nil:
			err = a.bpf.awaitRepair(ctx, a.over, a.bpf.listener.HasUnreportedLoss)
		case a.module != nil:
			err = a.module.awaitRepair(ctx, a.over, func() bool { return false })
		}
		if err != nil || s.now.Load() == a {
			return err
		}
	}
}

// awaitRepair waits until the losses so far are repaired, or replaced is closed.
// unreported says whether the source knows of a loss that it has not passed on yet.
func (f *feed) awaitRepair(ctx context.Context, replaced <-chan struct{}, unreported func() bool) error {
	if unreported() {
		f.compare(errLossAtBarrier)
	}
	for wanted := f.wanted.Load(); f.compared.Load() < wanted; {
		select {
		case <-replaced:
			return nil
		case f.endRest <- struct{}{}:
		default:
		}
		if !task.Pause(ctx, repairPoll) {
			return ctx.Err()
		}
	}
	return nil
}
