package engine

import (
	"context"
	"time"

	"saru/conntable"
	"saru/internal/task"
)

const (

	// Digests cover the versions older than digestAge. They are made at multiples of
	// digestEvery on the cluster's clock.
	digestEvery = conntable.HorizonTick * time.Microsecond
	digestAge   = 2 * time.Second
)

// makeDigests publishes the table's digests every digestEvery.
func (e *Engine) makeDigests(ctx context.Context) error {
	for {
		horizon, in := nextDigest(e.clock.Now())
		if !task.Pause(ctx, in) {
			return nil
		}
		e.horizon.Store(horizon)
		e.digest(horizon)
	}
}

// nextDigest returns the next horizon, and the time until all nodes make its
// digests.
func nextDigest(now uint64) (horizon uint64, in time.Duration) {
	const step, age = uint64(digestEvery / time.Microsecond), uint64(digestAge / time.Microsecond)
	horizon = (now-age)/step*step + step
	return horizon, time.Duration(horizon+age-now) * time.Microsecond
}

// digest publishes the table's digests at horizon. A horizon of 0 means none yet.
func (e *Engine) digest(horizon uint64) {
	var d conntable.Digests
	if horizon != 0 && e.table.Digests(horizon, &d) {
		e.session.SetDigests(horizon, &d)
	}
}
