package api

import (
	"slices"
	"testing"
	"time"

	"saru/internal/saru/verdict"
)

func TestRoleHistoryCountsMovesAndFailovers(t *testing.T) {
	var h RoleHistory
	start := time.Now()
	for i, step := range []struct {
		what             string
		own, other       int
		otherState       string
		moves, failovers uint64
		secondsInOwnRole int
	}{
		{"the start is no move", 0, 256, "ready", 0, 0, 0},
		{"nothing happens", 0, 256, "ready", 0, 0, 1},
		{"the gap", 0, 256, "unreachable", 0, 0, 2},
		{"the failover", 256, 0, "unreachable", 1, 1, 0},
		{"a standby returns", 256, 0, "ready", 1, 1, 1},
		{"a standby fails", 256, 0, "degraded", 1, 1, 2},
		{"the other takes its part", 128, 128, "ready", 2, 1, 3},
		{"a change of weights", 100, 156, "ready", 2, 1, 4},
		{"a drain", 256, 0, "draining", 3, 1, 5},
		{"the failback", 0, 256, "ready", 4, 1, 0},
		{"its server fails", 256, 0, "degraded", 5, 2, 0},
	} {
		st, now := healthyStatus(), start.Add(time.Duration(i)*time.Second)
		st.Members[0].OpenBuckets = step.own
		st.Members[1].OpenBuckets, st.Members[1].State = step.other, step.otherState
		h.Observe(st, now)
		h.AddTo(&st.Share, now)
		if s := st.Share; s.Moves != step.moves || s.Failovers != step.failovers || s.RoleAgeMS != float64(1000*step.secondsInOwnRole) {
			t.Errorf("%s: %d moves, %d failovers, %v ms in the role; want %+v", step.what, s.Moves, s.Failovers, s.RoleAgeMS, step)
		}
	}
}

func TestDirectorWithoutBGPSessionIsNotActive(t *testing.T) {
	st := healthyStatus()
	st.Share.Mode = "routed"
	st.Members[0].Route = &verdict.Route{IsPreferred: true, IsUnrouted: true}
	st.Members[1].Route = &verdict.Route{IsLastResort: true}
	if active := new(st.ShareSummary()).ListActive(); !slices.Equal(active, []string{"d2"}) {
		t.Errorf("the active directors are %v", active)
	}
}
