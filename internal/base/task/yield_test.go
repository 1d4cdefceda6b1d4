package task

import (
	"runtime"
	"testing"
	"testing/synctest"
	"time"
)

func TestYielderPausesOnlyLongLoopsOnOneProcessor(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for _, c := range []struct {
		processors int
		work       time.Duration
		wantPause  bool
	}{
		{1, 10 * time.Millisecond, true},
		{1, time.Millisecond, false},
		{2, 10 * time.Millisecond, false},
	} {
		runtime.GOMAXPROCS(c.processors)
		synctest.Test(t, func(t *testing.T) {
			const steps = 1000
			var y Yielder
			start := time.Now()
			for range steps {
				y.Step()
				time.Sleep(c.work / steps)
			}
			if paused := time.Since(start) - c.work; (paused > 0) != c.wantPause || paused > c.work/3 {
				t.Errorf("%+v: paused for %v", c, paused)
			}
		})
	}
}
