package notify

import (
	"testing"

	"saru/internal/eventlog"
)

func TestStandbyWithoutCarrierHasRoleFault(t *testing.T) {
	withoutLink := state("d1", "ready", "joining")
	withoutLink.Reason = linkDownReason
	ready := state("d1", "joining", "ready")
	tr := statusTracker{nodeStatus: nodeStatus{node: "d1"}}
	for i, step := range []struct {
		eventlog.Event
		role vrrpRole
	}{
		{withoutLink, roleFault},
		{ready, roleBackup},
		{state("d1", "ready", "joining"), roleBackup},
		{ready, roleBackup},
		// A change of the division closes the filter for the same reason, but is planned.
		{redivide, roleBackup},
		{withoutLink, roleBackup},
		{ready, roleBackup},
		{withoutLink, roleFault},
	} {
		if c := tr.applyEvent(&step.Event); c.role() != step.role {
			t.Errorf("step %d: the role is %s, want %s", i, c.role(), step.role)
		}
	}
}
