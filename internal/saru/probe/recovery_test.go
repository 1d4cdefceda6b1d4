package probe

import (
	"testing"
	"time"
)

// One cause, such as a lossy link, makes all services fail in part. Each must not need a long run
// of its own after the repair, because the verdict is "not served" meanwhile.
func TestServicesThatFailedTogetherRecoverTogether(t *testing.T) {
	for services, within := range map[int]time.Duration{2: 10 * time.Second, 4: 15 * time.Second} {
		forEachWorld(t, services, func(t *testing.T, w *world) {
			w.lossRate = 0
			w.warmUp(t)
			w.deadServerRate = 0.35
			w.runWithoutBlame(t, 2*time.Minute)
			w.checkServices(t, "before the repair", 0, firstServices(services))
			w.deadServerRate = 0
			w.runWithoutBlame(t, within)
			w.checkServices(t, "after the repair", 0, 0)
		})
	}
}
