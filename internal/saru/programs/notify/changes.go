package notify

import (
	"strings"

	"saru/internal/daemon/eventlog"
	"saru/internal/saru/api"
	"saru/membership"
)

// A vrrpRole is a director's state in keepalived's terms.
type vrrpRole string

const (
	// roleMaster is the role of the director that has bucket 0 open. The lease allows only one
	// such director, and a drain moves the role. The protocol's master is not suitable,
	// because it may be drained.
	roleMaster vrrpRole = "MASTER"
	roleBackup vrrpRole = "BACKUP"
	roleFault  vrrpRole = "FAULT"
	roleStop   vrrpRole = "STOP"
)

// A nodeStatus is this director's state as the operator's programs see it in their
// environment.
type nodeStatus struct {
	node, state, master string
	// openBuckets is the number of buckets that are open here.
	openBuckets int
	// hasBucketZero is set if bucket 0 is among them.
	hasBucketZero bool
	// isAtFault is set while the director's role is FAULT, unless it has bucket 0.
	isAtFault bool
}

// A statusChange describes one change in the cluster, for which the operator's programs are
// run.
type statusChange struct {
	// nodeStatus is the status after the change.
	nodeStatus
	// eventName is the value of SARU_EVENT. It is empty if notify.run is not to be called.
	eventName      string
	affectedMember string
	reason         string
}

func (s nodeStatus) role() vrrpRole {
	switch {
	case s.hasBucketZero:
		return roleMaster
	case s.state == membership.Left.String():
		return roleStop
	case s.isAtFault:
		return roleFault
	}
	return roleBackup
}

// A statusTracker reads a share's event log to keep track of this director's state and open
// buckets. It turns each event into a statusChange for the operator's programs.
type statusTracker struct {
	nodeStatus
	// bucketsAssignedReason is why buckets were last assigned to this director.
	bucketsAssignedReason string
	// bucketsRemovedReason is why buckets were last assigned away from this director.
	bucketsRemovedReason string
	// isChangingDivision is set while the share closes to change its division.
	isChangingDivision bool
	// wasDegraded is set if the director was degraded since it was last ready.
	wasDegraded bool
	// followsRoute is set in mode routed without an election. The programs then get the state of the
	// director's route, which is routeState after its first change.
	followsRoute bool
	routeState   string
}

// applyEvent updates the tracked status with an event of the log, and returns the resulting
// statusChange.
func (t *statusTracker) applyEvent(e *eventlog.Event) statusChange {
	c := statusChange{affectedMember: t.node, reason: e.Text}
	hasFirst := concernsBucketZero(e)
	switch e.Kind {
	case eventlog.KindDivisionChange:
		t.isChangingDivision, t.bucketsRemovedReason = true, e.Text
	case eventlog.KindCondition:
		t.updateIsAtFault(e.Condition)
	case membership.Moved.String():
		if e.ToNode == t.node {
			t.bucketsAssignedReason = e.Reason
		} else if e.FromNode == t.node {
			t.bucketsRemovedReason = e.Reason
		}
	case membership.Opened.String():
		if t.bucketsAssignedReason != "" {
			c.reason = t.bucketsAssignedReason
		}
		if t.openBuckets == 0 {
			c.eventName = "taken"
		}
		t.openBuckets, t.hasBucketZero = t.openBuckets+e.BucketCount, t.hasBucketZero || hasFirst
		t.bucketsAssignedReason = ""
		t.bucketsRemovedReason = ""
		t.isChangingDivision = false
	case membership.Closed.String():
		t.openBuckets, t.hasBucketZero = t.openBuckets-e.BucketCount, t.hasBucketZero && !hasFirst
		c.eventName, c.reason = t.applyBucketsClosed(e)
	case membership.MasterChanged.String():
		// A joining director briefly knows no master, which is no change.
		if e.Node != "" && e.Node != t.master {
			t.master = e.Node
			c.eventName = "master"
			c.affectedMember = e.Node
		}
	case membership.StateChanged.String():
		c.eventName, c.affectedMember = t.applyStateChange(e), e.Node
	case eventlog.KindRoute:
		if t.followsRoute && e.Node == t.node {
			t.routeState = api.ProtocolStateFor(e.NewValue)
			c.eventName = t.noteDegradation(t.routeState)
		}
	}
	c.nodeStatus = t.nodeStatus
	if t.routeState != "" && t.state != membership.Left.String() {
		c.state = t.routeState
	}
	return c
}

// showsSecondMaster reports whether an event shows that another director has the role MASTER too.
func showsSecondMaster(e *eventlog.Event) bool {
	return e.Kind == membership.Conflicted.String() && concernsBucketZero(e)
}

// concernsBucketZero relies on the ascending order of the list of buckets.
func concernsBucketZero(e *eventlog.Event) bool { return strings.HasPrefix(e.Buckets, "0") }

// mayLoseBucketsBy reports whether an event assigns this director's buckets to another, or
// changes its state.
func (t *statusTracker) mayLoseBucketsBy(e *eventlog.Event) bool {
	return e.Kind == membership.Moved.String() && e.FromNode == t.node || e.Kind == membership.StateChanged.String() && e.Node == t.node
}

// applyBucketsClosed returns the SARU_EVENT and the reason for an event of closed buckets.
func (t *statusTracker) applyBucketsClosed(e *eventlog.Event) (event, reason string) {
	reason, t.bucketsRemovedReason = t.bucketsRemovedReason, ""
	unplanned := e.IsTrouble && !t.isChangingDivision
	if unplanned || reason == "" {
		reason = e.Reason
	}
	switch {
	case t.openBuckets > 0:
		return "", reason
	case unplanned:
		return "lost", reason
	}
	return "released", reason
}

// applyStateChange records a node's new state, and returns the SARU_EVENT for it, if any.
func (t *statusTracker) applyStateChange(e *eventlog.Event) (event string) {
	if e.Node != t.node {
		switch "unreachable" {
		case e.NewValue:
			return "member_down"
		case e.OldValue:
			return "member_up"
		}
		return ""
	}
	t.state = e.NewValue
	t.updateIsAtFault(e.Condition)
	if t.followsRoute {
		return ""
	}
	return t.noteDegradation(t.state)
}

// noteDegradation returns the SARU_EVENT for this director's new state, if any.
func (t *statusTracker) noteDegradation(state string) (event string) {
	switch {
	case state == membership.Degraded.String() && !t.wasDegraded:
		t.wasDegraded = true
		return "degraded"
	case state == membership.Ready.String() && t.wasDegraded:
		t.wasDegraded = false
		return "recovered"
	}
	return ""
}

// updateIsAtFault must be called when the state or the condition has changed.
func (t *statusTracker) updateIsAtFault(c eventlog.Condition) {
	switch {
	case c == eventlog.ConditionMustStayClosed, t.state == membership.Fenced.String():
		t.isAtFault = true
	case t.state == membership.Degraded.String():
		// A weighted tracker of keepalived only lowers the priority, and the director is BACKUP.
		t.isAtFault = c != eventlog.ConditionOnlyTrackersFail
	case t.state != membership.Joining.String():
		// A director that had to close is not back before it has joined again.
		t.isAtFault = false
	}
}

// changeAtExit returns the change for saru's exit. If buckets are still open then, the engine
// has failed without an event for them, and they count as lost.
func (t *statusTracker) changeAtExit() statusChange {
	c := statusChange{node: t.node, state: membership.Left.String(), affectedMember: t.node, reason: "saru stops"}
	if t.openBuckets > 0 {
		c.eventName = "lost"
	}
	return c
}
