package notify

import (
	"strings"

	"saru/internal/eventlog"
	"saru/membership"
)

// A role is a director's state in keepalived's terms.
type role string

const (
	// active is the role of the director that has bucket 0 open. The lease allows only one,
	// and a drain moves it. The protocol's master will not do: it may be drained.
	active  role = "MASTER"
	backup  role = "BACKUP"
	faulty  role = "FAULT"
	stopped role = "STOP"
)

// A standing is this director's place in the cluster.
type standing struct {
	node, state, master string
	buckets             int  // open here
	first               bool // bucket 0 is among them
	unfit               bool // fenced or degraded, and not back yet
}

// A change is the reason for running a program.
type change struct {
	standing        // after the change
	event    string // SARU_EVENT; "" if notify.run is not called
	member   string
	reason   string
}

func (s standing) role() role {
	switch {
	case s.first:
		return active
	case s.state == membership.Left.String():
		return stopped
	case s.unfit:
		return faulty
	}
	return backup
}

// A tracker follows the events of one run of a share.
type tracker struct {
	standing
	assignedWhy string // why buckets were last assigned to this director
	removedWhy  string // why buckets were last assigned away from it
	redividing  bool   // the share closes for another division
	degraded    bool   // since it was last ready
}

// apply returns the change that an event makes.
func (t *tracker) apply(e *eventlog.Event) change {
	c := change{member: t.node, reason: e.Text}
	hasFirst := strings.HasPrefix(e.Buckets, "0") // the list ascends
	switch e.Kind {
	case eventlog.Redivide:
		t.redividing, t.removedWhy = true, e.Text
	case membership.Moved.String():
		if e.To == t.node {
			t.assignedWhy = e.Why
		} else if e.From == t.node {
			t.removedWhy = e.Why
		}
	case membership.Opened.String():
		if t.assignedWhy != "" {
			c.reason = t.assignedWhy
		}
		if t.buckets == 0 {
			c.event = "taken"
		}
		t.buckets, t.first = t.buckets+e.Count, t.first || hasFirst
		t.assignedWhy, t.removedWhy, t.redividing = "", "", false
	case membership.Closed.String():
		t.buckets, t.first = t.buckets-e.Count, t.first && !hasFirst
		c.event, c.reason = t.closed(e)
	case membership.MasterChanged.String():
		if e.Node != "" && e.Node != t.master { // a joiner briefly follows nobody
			t.master, c.event, c.member = e.Node, "master", e.Node
		}
	case membership.StateChanged.String():
		c.event, c.member = t.stateChanged(e), e.Node
	}
	c.standing = t.standing
	return c
}

func (t *tracker) closed(e *eventlog.Event) (event, reason string) {
	reason, t.removedWhy = t.removedWhy, ""
	unplanned := e.Trouble && !t.redividing
	if unplanned || reason == "" {
		reason = e.Why
	}
	switch {
	case t.buckets > 0:
		return "", reason
	case unplanned:
		return "lost", reason
	}
	return "released", reason
}

func (t *tracker) stateChanged(e *eventlog.Event) (event string) {
	if e.Node != t.node {
		switch "unreachable" {
		case e.Is:
			return "member_down"
		case e.Was:
			return "member_up"
		}
		return ""
	}
	if e.Is != membership.Joining.String() { // a fenced director joins for as long as its fault lasts
		t.unfit = e.Is == membership.Fenced.String() || e.Is == membership.Degraded.String()
	}
	switch t.state = e.Is; {
	case e.Is == membership.Degraded.String() && !t.degraded:
		t.degraded = true
		return "degraded"
	case e.Is == membership.Ready.String() && t.degraded:
		t.degraded = false
		return "recovered"
	}
	return ""
}

// end returns the last change. An engine that fails leaves no event for its buckets.
func (t *tracker) end() change {
	c := change{standing: standing{node: t.node, state: membership.Left.String()}, member: t.node, reason: "saru stops"}
	if t.buckets > 0 {
		c.event = "lost"
	}
	return c
}
