package engine

import (
	"math"
	"time"
)

// A KeepLimit says for how long after a bucket's move its local connections are kept at most.
type KeepLimit struct {
	Time time.Duration
	// IsOnlyForDrains means that Time runs only while this director drains.
	IsOnlyForDrains bool
}

// unlimited is the age that no connection reaches.
const unlimited = time.Duration(math.MaxInt64)

// A keepTimer applies a KeepLimit. A drain gives its whole time also to the connections that
// have been kept since an earlier move.
type keepTimer struct {
	limit        KeepLimit
	isDraining   bool
	drainBeganAt time.Duration
}

func (t *keepTimer) noteDraining(now time.Duration, isDraining bool) {
	if !t.isDraining {
		t.drainBeganAt = now
	}
	t.isDraining = isDraining
}

// maxAge returns how long ago a bucket may have been released, and still linger now.
func (t *keepTimer) maxAge(now time.Duration) time.Duration {
	isDrainOverdue := t.isDraining && now-t.drainBeganAt >= t.limit.Time
	if t.limit.IsOnlyForDrains && !isDrainOverdue {
		return unlimited
	}
	return t.limit.Time
}

// timeLeft returns for how much longer a bucket may linger, or 0 if no limit applies.
func (t *keepTimer) timeLeft(now, releasedAt time.Duration) time.Duration {
	start := releasedAt
	if t.limit.IsOnlyForDrains {
		if !t.isDraining {
			return 0
		}
		start = max(start, t.drainBeganAt)
	}
	return max(0, start+t.limit.Time-now)
}
