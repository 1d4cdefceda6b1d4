package floatingip

import (
	"testing"
	"testing/synctest"
	"time"

	"saru/internal/kernel/iproute"
	"saru/internal/saru/settings"
)

func TestOwnershipEndsUnlessFilterReopensInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// Without entries the kernel is not touched.
		s := &settings.Share{OwnerNetwork: new(settings.OwnerNetwork)}
		k := &Keeper{Registry: &Registry{wantedByShare: map[int][]iproute.Entry{}}, Settings: func() *settings.Share { return s }}
		expectAfter := func(d time.Duration, isOwner bool) {
			t.Helper()
			time.Sleep(d)
			if k.Update(); k.isOwner != isOwner {
				t.Errorf("is the owner: %v", k.isOwner)
			}
		}
		k.SetOwner(true)
		k.AwaitReopening()
		k.SetOwner(true)
		expectAfter(2*reopenGracePeriod, true)

		// A further reload does not prolong the wait.
		k.AwaitReopening()
		expectAfter(reopenGracePeriod-time.Second, true)
		k.AwaitReopening()
		expectAfter(2*time.Second, false)
	})
}
