package daemons

import (
	"testing"
	"time"

	checkdapi "saru/internal/checkd/api"
)

// systemd restarts checkd for ever, and each time sooner than it counts as gone.
func TestCheckdThatKeepsCrashingAtItsStartLeavesStaleTable(t *testing.T) {
	d := newDirector(t)
	d.pass(time.Second, syncedAlone, healthyCheckd)
	for range 10 {
		d.pass(time.Second, syncedAlone, nil)
		d.pass(time.Second, syncedAlone, &checkdapi.Summary{IsStarting: true})
	}
	for _, s := range []*checkdapi.Summary{nil, {IsStarting: true}} {
		d.pass(time.Second, syncedAlone, s)
		if d.assertFaults("checkd keeps crashing", "has not finished its start"); !d.isDegraded() {
			t.Error("the director keeps its share")
		}
	}
	d.pass(time.Second, syncedAlone, nil)
	d.checkd.Reload(false)
	d.pass(time.Second, syncedAlone, nil)
	d.assertFaults("checkd is removed")
}
