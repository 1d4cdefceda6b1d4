package api

import (
	"fmt"
	"time"

	"saru/internal/daemon/metrics"
)

// The values of TrackerStatus.State.
const (
	TrackerPending = "pending"
	TrackerPassing = "passing"
	TrackerFailing = "failing"
	// TrackerIdle is a tracker with owner_only or primary that fails on a standby, as it should. So is
	// a positive weight that prefers the other host of a database pair.
	TrackerIdle = "idle"
	// TrackerRefused is a command that has passed, and is no longer run as root because another user can
	// replace it. It still counts as passing. A refused command without an earlier result is TrackerFailing.
	TrackerRefused = "refused"
)

// TrackerStatus is the state of one section [[track]].
type TrackerStatus struct {
	Name string `json:"name"`
	// Kind is "command", "process", "file", "interface" or "connect".
	Kind   string `json:"kind"`
	Effect string `json:"effect"`
	Weight int    `json:"weight,omitempty"`
	// IsPrimary is track.primary.
	IsPrimary bool `json:"primary,omitempty"`
	// ShareIDs is empty if the tracker concerns all shares.
	ShareIDs []int `json:"shares,omitempty"`
	// State is the state after rise and fall, and Since is when it began.
	State string    `json:"state"`
	Since time.Time `json:"since,omitzero"`
	// Detail describes the last result, which may not have changed State yet.
	Detail string `json:"detail,omitempty"`
	// PassedChecks and FailedChecks count the single results.
	PassedChecks uint64 `json:"passed"`
	FailedChecks uint64 `json:"failed"`
	// LastResult is what State would be without rise and fall. It is pending again after a reload has
	// changed the tracker, and is missing up to release 0.3.0.
	LastResult string `json:"last_result,omitempty"`
}

func (t *TrackerStatus) text() string {
	return fmt.Sprintf("%s is %s%s", t.Name, t.State, ReasonSuffix(t.Detail))
}

func (st *Status) writeTrackerMetrics(s *metrics.Sink) {
	const help = "Checks by a tracker, by result."
	for _, t := range st.Trackers {
		s.Flag("tracker_failing", "1 while a tracker fails.", t.State == TrackerFailing, "tracker", t.Name)
		s.Counter("tracker_checks_total", help, t.PassedChecks, "tracker", t.Name, "result", "passed")
		s.Counter("tracker_checks_total", help, t.FailedChecks, "tracker", t.Name, "result", "failed")
	}
}
