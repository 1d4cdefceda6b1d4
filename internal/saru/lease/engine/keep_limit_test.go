package engine

import (
	"testing"
	"time"
)

func TestDefaultLimitRunsOnlyDuringDrain(t *testing.T) {
	const limit = 15 * time.Minute
	timer := keepTimer{limit: KeepLimit{Time: limit, IsOnlyForDrains: true}}
	for _, step := range []struct {
		now          time.Duration
		isDraining   bool
		maxAge, left time.Duration
	}{
		{time.Hour, false, unlimited, 0},
		{2 * time.Hour, true, unlimited, limit},
		{2*time.Hour + time.Minute, false, unlimited, 0},
		{3 * time.Hour, true, unlimited, limit},
		{3*time.Hour + limit, true, limit, 0},
	} {
		timer.noteDraining(step.now, step.isDraining)
		if maxAge, left := timer.maxAge(step.now), timer.timeLeft(step.now, 0); maxAge != step.maxAge || left != step.left {
			t.Errorf("%+v: got %v and %v", step, maxAge, left)
		}
	}
}
