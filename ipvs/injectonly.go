package ipvs

import (
	"context"
	"time"

	"saru/internal/task"
)

// probeEvery is how often a tap without a heartbeat tries the way to the backup thread.
const probeEvery = 2 * time.Second

// watchInjection keeps Healthy and Lost up to date until ctx ends, in place of the heartbeat.
func (t *Tap) watchInjection(ctx context.Context) {
	t.ready()
	for {
		err := t.inj.settle(ctx)
		reason := t.broken()
		if reason == "" && err != nil && ctx.Err() == nil {
			reason = firstLine(err)
		}
		t.setProblem(reason)
		if !task.Pause(ctx, probeEvery) {
			return
		}
	}
}

// finishInjection lets the backup thread read its queue before it is stopped.
func (t *Tap) finishInjection() {
	if err := t.inj.settle(context.Background()); err != nil {
		t.log.Debug("the last injections may be lost", "err", err)
	}
}
