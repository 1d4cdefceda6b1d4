package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"saru/internal/primary"
	"saru/internal/saru/api"
	"saru/membership"
)

const (
	// moveProgressPollInterval is how often a drain or a move checks whether it has finished.
	moveProgressPollInterval = 50 * time.Millisecond
	// DrainTimeout bounds the wait for a drain. It is the longest time that a bucket lingers,
	// plus some time to give the bucket away.
	DrainTimeout = membership.DefaultLingerMax + 10*time.Second
	// blockedDrainTimeout is how long a drain may be blocked before it fails. A director that
	// had to close is soon ready again, and an unfreeze may be on its way.
	blockedDrainTimeout = 2 * time.Second
)

// These errors explain why a drain cannot go on. The director stays draining.
var (
	errNoDirectorToTakeOver = errors.New("no other director is ready to take the share; it stays here until one is, or run 'saru undrain' to cancel the drain")
	errDirectorIsPrimary    = errors.New("the share stays with the primary; switch the database over, or run 'saru undrain' to cancel the drain")
	errPlannedMovesFrozen   = errors.New("planned moves are stopped; run 'saru unfreeze' to let the share go, or 'saru undrain' to cancel the drain")
)

// errNoOtherDirectorServes refuses a drain before it begins. The protocol ranks a degraded
// director above a drained one, and would hand it all clients.
var errNoOtherDirectorServes = errors.New("not drained: no other director serves clients now; 'saru status' says why. Repair one first, or stop saru to give the share up anyway")

// Drain gives the share away, and returns when no packet is admitted here, not even of
// established flows. It does not wait for the local connections that this director keeps, which
// may take hours: the status counts those. probed has the probes' results by director: Drain refuses if all
// takers fail.
func (e *Engine) Drain(ctx context.Context, probed map[string]api.ProbeStatus) error {
	if err := e.beginDrain(ctx, probed); err != nil {
		return err
	}
	return e.AwaitDrain(ctx)
}

// AwaitDrain returns when a drain that has begun has given the share away, or cannot.
func (e *Engine) AwaitDrain(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, DrainTimeout, fmt.Errorf("the drain has not finished after %v; 'saru status' shows the remaining clients", DrainTimeout))
	defer cancel()
	unblocked := time.Now()
	tick := time.NewTicker(moveProgressPollInterval)
	defer tick.Stop()
	for {
		var snap membership.Snapshot
		var draining, onlyKeepsConns bool
		err := e.WithCore(ctx, func(c *membership.Core, now time.Duration) {
			snap, draining = c.Snapshot(now), c.Draining()
			kept, releasedAt := c.Lingering()
			onlyKeepsConns = e.keeper != nil && kept == snap.Rest && now-releasedAt > unusedLingerTime
		})
		if err != nil {
			return context.Cause(ctx)
		}
		blocked := whyDrainIsBlocked(&snap)
		if blocked == nil {
			unblocked = time.Now()
		}
		switch {
		case snap.Open.Empty() && (snap.Rest.Empty() || onlyKeepsConns):
			return nil
		// The state would not show this: a director that had to close still drains.
		case !draining:
			return fmt.Errorf("the drain was cancelled: this node is %v now", snap.State)
		case blocked != nil && time.Since(unblocked) > blockedDrainTimeout:
			return blocked
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// whyDrainIsBlocked returns why the share cannot move now, or nil. A freeze does not stop a move
// that has begun.
func whyDrainIsBlocked(s *membership.Snapshot) error {
	switch {
	case s.Members[0].Primary == primary.Primary:
		return errDirectorIsPrimary
	case s.Frozen && !s.Assigned.Empty():
		return errPlannedMovesFrozen
	case !slices.ContainsFunc(s.Members[1:], canTakeShare):
		return errNoDirectorToTakeOver
	}
	return nil
}

func (e *Engine) beginDrain(ctx context.Context, probed map[string]api.ProbeStatus) error {
	var refused error
	err := e.WithCore(ctx, func(c *membership.Core, now time.Duration) {
		if snap := c.Snapshot(now); !c.Draining() && isLastToServe(snap.Members, probed) {
			refused = errNoOtherDirectorServes
			return
		}
		c.Drain(now, true)
	})
	if err != nil {
		return err
	}
	return refused
}

// isLastToServe reports whether this director, the first of members, serves clients, and its
// share would go to directors that do not.
func isLastToServe(members []membership.MemberInfo, probed map[string]api.ProbeStatus) bool {
	self, takers := members[0], 0
	for _, m := range members[1:] {
		if !canTakeShare(m) {
			continue
		}
		// A director without services is not probed, but it advertises the least weight: see
		// fault.Fitness.Advertise.
		hasOutage := m.State == membership.Degraded.String() && m.Weight == 1 && self.Weight > 1
		failsMore := m.FailedTrackers+m.FailedWeights > self.FailedTrackers+self.FailedWeights
		if !hasOutage && !failsMore && !probed[m.Name].IsAtFault {
			return false
		}
		takers++
	}
	return takers > 0 && self.Open > 0 && !probed[self.Name].IsAtFault
}

// canTakeShare reports whether m may take this node's share.
func canTakeShare(m membership.MemberInfo) bool {
	return m.Heard && m.Role == "director" && hasJoined(m) && !m.RefusesBuckets
}

func hasJoined(m membership.MemberInfo) bool {
	return m.State == membership.Ready.String() || m.State == membership.Degraded.String()
}

// HoldLeave sets whether an engine that is asked to stop keeps running once it has given the share away.
// shutdownTimeout still bounds that. HoldLeave never blocks.
func (e *Engine) HoldLeave(on bool) {
	e.isLeaveHeld.Store(on)
	e.wake()
}

// HasSuccessor reports whether another director can take the share, if only as a last resort.
func HasSuccessor(s *membership.Snapshot) bool {
	return slices.ContainsFunc(s.Members[1:], func(m membership.MemberInfo) bool {
		isDrained := m.Heard && m.State == membership.Draining.String() && !m.RefusesBuckets
		return canTakeShare(m) || isDrained
	})
}

// StartDrained makes an engine that does not run yet start without taking a share.
func (e *Engine) StartDrained() {
	e.tryQueueCall(func(now time.Duration) { e.core.Drain(now, true) })
}
