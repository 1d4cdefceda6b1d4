package task

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestPeriodicWakeupsStayAlignedAfterWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		AwaitNextPeriod(t.Context(), time.Second)
		for _, work := range []time.Duration{0, 1, 300 * time.Millisecond, 2500 * time.Millisecond} {
			round := time.Now()
			time.Sleep(work)
			AwaitNextPeriod(t.Context(), time.Second)
			if got, want := time.Since(round), work.Truncate(time.Second)+time.Second; got != want {
				t.Errorf("with %v of work the next round came after %v, want %v", work, got, want)
			}
		}
	})
}
