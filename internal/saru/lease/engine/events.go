package engine

import (
	"cmp"
	"context"
	"log/slog"
	"slices"

	"saru/internal/base/task"
	"saru/internal/daemon/eventlog"
	"saru/membership"
)

var (
	codeByMotive = map[membership.Motive]eventlog.Code{
		membership.TakesPart: eventlog.CodeTakesPart, membership.Pinned: eventlog.CodePinned, membership.Reweighted: eventlog.CodeWeight,
		membership.Leaves: eventlog.CodeStopped, membership.Restarted: eventlog.CodeStarted,
	}
	codeByCause = map[membership.Cause]eventlog.Code{
		membership.IsUnreachable: eventlog.CodeUnreachable, membership.IsDeaf: eventlog.CodeUnreachable,
		membership.HasLeft: eventlog.CodeStopped, membership.IsLeaving: eventlog.CodeStopped, membership.WasRestarted: eventlog.CodeStopped,
		membership.HadToClose: eventlog.CodeCannotServe, membership.WasSlow: eventlog.CodeCannotServe,
		membership.IsDegraded: eventlog.CodeDegraded, membership.ReachesLess: eventlog.CodeDegraded,
		membership.Drains: eventlog.CodeDrained, membership.Unknown: eventlog.CodeLeftOut, membership.IsNotPrimary: eventlog.CodeNotPrimary,
	}
)

// summarizedKinds are the steps of the protocol that the log sums up in the sentences of 'saru events'.
var summarizedKinds = []membership.EventKind{
	membership.MasterChanged, membership.Assigned, membership.Moved, membership.Opened, membership.Closed, membership.Conflicted,
}

// logOwnRole logs at once that this director begins or ceases to accept clients. The modes routed
// and spread log that themselves.
func (e *Engine) logOwnRole(event *membership.Event) {
	hadClients := !e.loggedOpen.Empty()
	switch event.Kind {
	case membership.Opened:
		e.loggedOpen = e.loggedOpen.Union(event.Buckets)
	case membership.Closed:
		e.loggedOpen = e.loggedOpen.Minus(event.Buckets)
	}
	hasChanged := hadClients == e.loggedOpen.Empty()
	modeLogsRole := e.dealsAddresses || e.packetsNeedNoLease && !e.isSingleMode
	if !hasChanged || modeLogsRole || e.describeVIPs == nil {
		return
	}
	switch {
	case !hadClients:
		e.log.Info("this director is active for "+e.describeVIPs(), "kind", "role")
	case event.Trouble():
		e.log.Warn("this director is no longer active for "+e.describeVIPs(), "kind", "role", "why", event.Why)
	default:
		e.log.Info("this director is no longer active for "+e.describeVIPs(), "kind", "role", "why", event.Why)
	}
}

// toLogEvent converts an event of the protocol. degradedReason is why this node is degraded,
// which the protocol does not know.
func toLogEvent(e *membership.Event, degradedReason string) eventlog.Event {
	if e.Motive == membership.DeclaredDegraded {
		e.Why = cmp.Or(degradedReason, e.Why)
	}
	out := eventlog.Event{
		Kind: e.Kind.String(), Node: e.Node, FromNode: e.From, ToNode: e.To, OldValue: e.Was, NewValue: e.Is, Reason: e.Why, Text: e.String(),
		IsTrouble: e.Trouble(), Code: codeByMotive[e.Motive], Weight: int(e.Weight), Detail: e.Detail,
	}
	switch e.Motive {
	case membership.LeftOut:
		out.Code = codeByCause[e.Cause]
	case membership.Reweighted:
		out.Node, out.Subject = "", e.Node
	}
	if e.Epoch != (membership.Epoch{}) {
		out.Epoch = e.Epoch.String()
	}
	if !e.Buckets.Empty() {
		out.Buckets, out.BucketCount = e.Buckets.String(), e.Buckets.Len()
	}
	return out
}

// publishCoreChanges logs the protocol's events. It also calls the callbacks of Config if this
// node has begun to answer for the virtual addresses, or if open buckets or punctual peers
// have changed.
func (e *Engine) publishCoreChanges() {
	events := e.core.Events()
	e.hearsNothing.Store(e.core.HearsNothing())
	hasTakenVIPs := e.updateAnswersForVIPs()
	hasReplacedMaster := e.detectTakeover(len(events) > 0)
	// In mode spread the addresses do not follow the master.
	hasNewAddresses := (hasTakenVIPs || hasReplacedMaster) && !e.dealsAddresses
	needsAnnouncement := hasNewAddresses || e.AnswersForVIPs() && slices.ContainsFunc(events, e.callsForAnnouncement)
	if needsAnnouncement && e.onVIPsTaken != nil {
		e.onVIPsTaken()
	}
	e.publishHoldings()
	e.hasPoorLink.Store(e.core.HasPoorLink())
	e.publishNeedForLANEvidence()
	e.publishPrimaryRecord()
	if n := e.core.PunctualPeers(); n != e.punctualPeerCount && e.onPunctualPeersChanged != nil {
		e.punctualPeerCount = n
		e.onPunctualPeersChanged(n)
	}
	e.provisionalUntil.Store(int64(e.core.ProvisionalUntil()))
	condition := e.condition()
	for i := range events {
		event := toLogEvent(&events[i], e.faults.Fitness().DegradedReason)
		if events[i].Kind == membership.StateChanged && event.Node == e.coreConfig.Node {
			event.Condition, e.loggedCondition = condition, condition
		}
		level := slog.LevelInfo
		if events[i].Trouble() {
			level = slog.LevelWarn
		}
		isStateOfPeer := events[i].Kind == membership.StateChanged && event.Node != e.coreConfig.Node
		if e.packetsNeedNoLease && !e.isSingleMode && !isStateOfPeer {
			// Only the other directors' presence matters then. This one's state is that of its route.
			level = slog.LevelDebug
		}
		// A member's trouble is logged at once, in case the daemon does not live to sum it up.
		if slices.Contains(summarizedKinds, events[i].Kind) || events[i].Kind == membership.StateChanged && !events[i].Trouble() {
			level = slog.LevelDebug
		}
		e.logOwnRole(&events[i])
		e.log.Log(context.Background(), level, event.Text, "kind", event.Kind)
		e.events.Add(event)
	}
	e.logConditionIfChanged(condition)
}

// callsForAnnouncement reports whether hosts may have the wrong MAC after an event. A director that was
// cut off has announced its own MAC, and hosts may still send there when it returns, and when it fails.
func (e *Engine) callsForAnnouncement(event membership.Event) bool {
	// In the modes single and spread, no host sends to another director for this one's addresses. One that
	// falls silent may be taking over in a split, and two series at once would turn the clients round at each frame.
	mayBeSplit := (e.isSingleMode || e.dealsAddresses) && event.Is == "unreachable" && !e.HearsNothing()
	return event.Kind == membership.StateChanged && !mayBeSplit
}

// publishHoldings passes on the directors' buckets if they have changed.
func (e *Engine) publishHoldings() {
	if e.onOpenBucketsChanged == nil && e.keeper == nil {
		return
	}
	e.holdings, e.lastHoldings = e.core.AppendHoldings(e.lastHoldings[:0]), e.holdings
	e.hasOpenBuckets.Store(!e.holdings[0].Open.Empty())
	if e.keeper != nil {
		moving := membership.MovingBuckets(e.holdings)
		if e.core.HearsNothing() {
			// A successor's packets may arrive before the heartbeat that tells of it.
			moving = moving.Union(e.holdings[0].Open)
		}
		e.applier.localResets.setMovingBuckets(moving)
	}
	if slices.Equal(e.holdings, e.lastHoldings) {
		return
	}
	if e.onOpenBucketsChanged != nil {
		e.onOpenBucketsChanged(e.holdings)
	}
	if e.keeper != nil {
		task.Wake(e.keeper.wake)
	}
}
