package membership

import (
	"slices"
	"time"

	"saru/partition"
)

// This file applies the results of the operator's trackers (rule M8). They differ from
// SetDegraded in that they count at once, since the operator has chosen their hysteresis.

const (
	// maxFailedTrackers is the highest count that a heartbeat can carry.
	maxFailedTrackers = moreMaskFailedTrackers >> failedTrackersShift
	// withdrawalHandoverTime is how much longer than a lease a withdrawn director keeps its
	// buckets open for a taker that is not ready yet.
	withdrawalHandoverTime = time.Second
)

// trackerState holds the last values of SetTrackerResults and SetTrackerWeights.
type trackerState struct {
	failedCount uint8
	// hasClosingFailure is set while a tracker fails that forbids this director to serve.
	hasClosingFailure bool
	weights           TrackerWeights

	// isWithdrawn is set while hasClosingFailure or rule M10 forbids this director to serve.
	isWithdrawn bool
	withdrawnAt time.Duration
}

// SetTrackerResults sets how many of the operator's trackers fail. With any, this director is
// degraded, and gets buckets only if no director that serves clients has fewer. If withdraw is
// set it gets none at all, and closes its own even if nobody takes them.
//
// A withdrawn director announces FlagGoing, which all versions take for "give me nothing". It
// stays a member and a voter, so it can serve as soon as its trackers pass.
func (c *Core) SetTrackerResults(now time.Duration, failed int, withdraw bool) {
	c.beginInput(now)
	t := &c.health.trackers
	t.failedCount = uint8(min(max(failed, 0), maxFailedTrackers))
	t.hasClosingFailure = withdraw
	c.updateWithdrawal()
	c.updateFailback()
	c.finishInput()
}

// updateWithdrawal decides whether the trackers let this director serve.
func (c *Core) updateWithdrawal() {
	t := &c.health.trackers
	mustWithdraw := !c.mayServeAsPrimary() || t.hasClosingFailure
	if mustWithdraw && !t.isWithdrawn {
		t.withdrawnAt = c.now
	}
	t.isWithdrawn = mustWithdraw
}

// countFailedTrackers returns how many trackers degrade this director. Those with a weight do so
// only while some director could not compare priorities.
func (c *Core) countFailedTrackers() uint8 {
	t := &c.health.trackers
	if t.weights.Failed == 0 || c.usesPriorities() {
		return t.failedCount
	}
	return uint8(min(int(t.failedCount)+t.weights.Failed, maxFailedTrackers))
}

// isDegraded reports whether this node announces FlagDegraded.
func (c *Core) isDegraded() bool {
	return c.health.degraded.isOn || c.countFailedTrackers() > 0 || c.health.trackers.hasClosingFailure
}

// IsDegradedOnlyByTrackers reports whether this node is degraded for no other reason than
// trackers that let it serve.
func (c *Core) IsDegradedOnlyByTrackers() bool {
	hasOtherReason := c.health.trackers.hasClosingFailure || c.health.degraded.isOn || c.isIneligible()
	return c.State() == Degraded && !hasOtherReason
}

// refusesBuckets reports whether this node announces FlagGoing.
func (c *Core) refusesBuckets() bool {
	return c.operator.leaveRequested || c.health.trackers.isWithdrawn
}

func (h *Heartbeat) failedTrackers() uint8 {
	return uint8(h.moreFlags & moreMaskFailedTrackers >> failedTrackersShift)
}

func (c *Core) failedTrackersOf(id NodeID) uint8 {
	if id == c.id {
		return c.countFailedTrackers()
	}
	if p := c.peer(id); p != nil {
		return p.heartbeat.failedTrackers()
	}
	return 0
}

// closeIfWithdrawn closes the buckets of a withdrawn director, unless a hand-over is about to
// take them.
func (c *Core) closeIfWithdrawn() {
	if !c.health.trackers.isWithdrawn {
		return
	}
	c.handover.incomingBuckets = partition.Set{}
	deadline := c.health.trackers.withdrawnAt + c.cfg.Lease + withdrawalHandoverTime
	if !c.canAnyPeerTakeOver() {
		c.handover.lingeringBuckets = partition.Set{}
	} else if c.now < deadline {
		c.requestWake(deadline)
		return
	}
	// Buckets that are being handed over go on lingering.
	if open := c.holder.Open().Minus(c.handover.lingeringBuckets); !open.Empty() {
		c.requestClose(open, reasonTrackerFails)
	}
}

// isPassedOver reports whether c gets nothing forwarded (rule M11), or another candidate can serve the
// clients of c, and has fewer failed trackers (rule M8). Such a director keeps its seat, so that all
// versions agree on the master.
func (c *candidate) isPassedOver(cs []candidate) bool {
	if c.isUnforwarded {
		return true
	}
	return c.failedTrackers > 0 && slices.ContainsFunc(cs, func(o candidate) bool {
		canTakeOver := o.servesClients() && o.canGainBuckets && !o.isFallback && !o.isUnforwarded
		return canTakeOver && o.failedTrackers < c.failedTrackers
	})
}

// digestPassedOver returns a value that changes with the set of candidates that are passed over.
func digestPassedOver(cs []candidate) (digest NodeID) {
	for i := range cs {
		if cs[i].isPassedOver(cs) {
			digest ^= cs[i].Node
		}
	}
	return digest
}
