package notify

import (
	"strings"

	"saru/internal/eventlog"
	"saru/membership"
)

// A role is a director's state in keepalived's terms.
type role string

const (
	// roleMaster is the role of the director that has bucket 0 open. The lease allows only one
	// such director, and a drain moves the role. The protocol's master is not suitable,
	// because it may be drained.
	roleMaster role = "MASTER"
	roleBackup role = "BACKUP"
	roleFault  role = "FAULT"
	roleStop   role = "STOP"
)

// A nodeStatus is this director's situation in the cluster.
type nodeStatus struct {
	node, state, master string
	// buckets is the number of buckets that are open here.
	buckets int
	// hasBucketZero is set if bucket 0 is among them.
	hasBucketZero bool
	// unfit is set from when the director is fenced or degraded until it has recovered.
	unfit bool
}

// A change is the reason for running a program.
type change struct {
	// nodeStatus is the status after the change.
	nodeStatus
	// event is the value of SARU_EVENT. It is empty if notify.run is not to be called.
	event  string
	member string
	reason string
}

func (s nodeStatus) role() role {
	switch {
	case s.hasBucketZero:
		return roleMaster
	case s.state == membership.Left.String():
		return roleStop
	case s.unfit:
		return roleFault
	}
	return roleBackup
}

// A tracker follows the events of one run of a share, and turns them into changes.
type tracker struct {
	nodeStatus
	// assignedReason is why buckets were last assigned to this director.
	assignedReason string
	// removedReason is why buckets were last assigned away from this director.
	removedReason string
	// redividing is set while the share closes to change its division.
	redividing bool
	// degraded is set if the director was degraded since it was last ready.
	degraded bool
}

// apply returns the change that an event makes.
func (t *tracker) apply(e *eventlog.Event) change {
	c := change{member: t.node, reason: e.Text}
	// The list of buckets is in ascending order.
	hasFirst := strings.HasPrefix(e.Buckets, "0")
	switch e.Kind {
	case eventlog.KindDivisionChange:
		t.redividing, t.removedReason = true, e.Text
	case membership.Moved.String():
		if e.ToNode == t.node {
			t.assignedReason = e.Reason
		} else if e.FromNode == t.node {
			t.removedReason = e.Reason
		}
	case membership.Opened.String():
		if t.assignedReason != "" {
			c.reason = t.assignedReason
		}
		if t.buckets == 0 {
			c.event = "taken"
		}
		t.buckets, t.hasBucketZero = t.buckets+e.BucketCount, t.hasBucketZero || hasFirst
		t.assignedReason, t.removedReason, t.redividing = "", "", false
	case membership.Closed.String():
		t.buckets, t.hasBucketZero = t.buckets-e.BucketCount, t.hasBucketZero && !hasFirst
		c.event, c.reason = t.applyClosed(e)
	case membership.MasterChanged.String():
		// A joining director briefly knows no master, which is no change.
		if e.Node != "" && e.Node != t.master {
			t.master, c.event, c.member = e.Node, "master", e.Node
		}
	case membership.StateChanged.String():
		c.event, c.member = t.applyStateChange(e), e.Node
	}
	c.nodeStatus = t.nodeStatus
	return c
}

// applyClosed returns the SARU_EVENT and the reason for an event of closed buckets.
func (t *tracker) applyClosed(e *eventlog.Event) (event, reason string) {
	reason, t.removedReason = t.removedReason, ""
	unplanned := e.IsTrouble && !t.redividing
	if unplanned || reason == "" {
		reason = e.Reason
	}
	switch {
	case t.buckets > 0:
		return "", reason
	case unplanned:
		return "lost", reason
	}
	return "released", reason
}

// applyStateChange records a node's new state, and returns the SARU_EVENT for it, if any.
func (t *tracker) applyStateChange(e *eventlog.Event) (event string) {
	if e.Node != t.node {
		switch "unreachable" {
		case e.NewValue:
			return "member_down"
		case e.OldValue:
			return "member_up"
		}
		return ""
	}
	// A fenced director stays in the state Joining for as long as its fault lasts.
	if e.NewValue != membership.Joining.String() {
		t.unfit = e.NewValue == membership.Fenced.String() || e.NewValue == membership.Degraded.String()
	}
	switch t.state = e.NewValue; {
	case e.NewValue == membership.Degraded.String() && !t.degraded:
		t.degraded = true
		return "degraded"
	case e.NewValue == membership.Ready.String() && t.degraded:
		t.degraded = false
		return "recovered"
	}
	return ""
}

// finalChange returns the change for saru's exit. If buckets are still open then, the engine
// has failed without an event for them, and they count as lost.
func (t *tracker) finalChange() change {
	c := change{nodeStatus: nodeStatus{node: t.node, state: membership.Left.String()}, member: t.node, reason: "saru stops"}
	if t.buckets > 0 {
		c.event = "lost"
	}
	return c
}
