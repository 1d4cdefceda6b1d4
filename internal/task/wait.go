package task

import (
	"context"
	"time"
)

// origin is where all rounds of this process count from. It differs between machines, so
// they are not all busy at the same moment.
var origin = time.Now()

// UntilRound returns the time until the next multiple of period: more than 0, and at most
// period. Periodic tasks that wait for it run together. Waking an idle process costs more
// than most of them do.
func UntilRound(period time.Duration) time.Duration {
	past := time.Since(origin) % period
	return period - (past+period)%period // a test's clock may be before the origin
}

// NextRound waits for UntilRound. It returns false if ctx ends first.
func NextRound(ctx context.Context, period time.Duration) bool {
	return Pause(ctx, UntilRound(period))
}
