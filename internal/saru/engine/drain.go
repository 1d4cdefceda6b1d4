package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"saru/internal/saru/api"
	"saru/membership"
)

const (
	// progressPollInterval is how often a drain or a move checks whether it has finished.
	progressPollInterval = 50 * time.Millisecond
	// DrainTimeout bounds the wait for a drain. It is the longest time that a bucket lingers,
	// plus some time to give the bucket away.
	DrainTimeout = membership.DefaultLingerMax + 10*time.Second
	// blockedDrainTimeout is how long a drain may be blocked before it fails. A director that
	// had to close is soon ready again, and an unfreeze may be on its way.
	blockedDrainTimeout = 2 * time.Second
)

// These errors explain why a drain cannot go on. The director stays draining.
var (
	errNoTaker = errors.New("no other director is ready to take the share; it stays here until one is, or run 'saru undrain' to cancel the drain")
	errFrozen  = errors.New("planned moves are stopped; run 'saru unfreeze' to let the share go, or 'saru undrain' to cancel the drain")
)

// errTakersFail refuses a drain before it begins. The protocol ranks a degraded director above
// a drained one, and would hand it all clients.
var errTakersFail = errors.New("not drained: no other director serves clients now; 'saru status' says why. Repair one first, or stop saru to give the share up anyway")

// Drain gives the share away, and returns when no packet is admitted here, not even of
// established flows. probed has the probes' results by director: Drain refuses if all
// takers fail.
func (e *Engine) Drain(ctx context.Context, probed map[string]api.ClientsStatus) error {
	ctx, cancel := context.WithTimeoutCause(ctx, DrainTimeout, fmt.Errorf("the drain has not finished after %v; 'saru status' shows the remaining buckets", DrainTimeout))
	defer cancel()
	if err := e.beginDrain(ctx, probed); err != nil {
		return err
	}
	unblocked := time.Now()
	tick := time.NewTicker(progressPollInterval)
	defer tick.Stop()
	for {
		var snap membership.Snapshot
		draining := false
		if err := e.Do(ctx, func(c *membership.Core, now time.Duration) { snap, draining = c.Snapshot(now), c.Draining() }); err != nil {
			return context.Cause(ctx)
		}
		blocked := drainObstacle(&snap)
		if blocked == nil {
			unblocked = time.Now()
		}
		switch {
		case snap.Open.Empty() && snap.Rest.Empty():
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

// drainObstacle returns why the share cannot move now, or nil. A freeze does not stop a move
// that has begun.
func drainObstacle(s *membership.Snapshot) error {
	switch {
	case s.Frozen && !s.Assigned.Empty():
		return errFrozen
	case !slices.ContainsFunc(s.Members[1:], isTaker):
		return errNoTaker
	}
	return nil
}

func (e *Engine) beginDrain(ctx context.Context, probed map[string]api.ClientsStatus) error {
	var refused error
	err := e.Do(ctx, func(c *membership.Core, now time.Duration) {
		if snap := c.Snapshot(now); !c.Draining() && isLastToServe(snap.Members, probed) {
			refused = errTakersFail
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
func isLastToServe(members []membership.MemberInfo, probed map[string]api.ClientsStatus) bool {
	self, takers := members[0], 0
	for _, m := range members[1:] {
		if !isTaker(m) {
			continue
		}
		// A director without services is not probed, but it advertises the least weight: see
		// fault.Fitness.Advertise.
		hasOutage := m.State == membership.Degraded.String() && m.Weight == 1 && self.Weight > 1
		if !hasOutage && !probed[m.Name].Fails {
			return false
		}
		takers++
	}
	return takers > 0 && self.Open > 0 && !probed[self.Name].Fails
}

// isTaker reports whether m may take this node's share.
func isTaker(m membership.MemberInfo) bool {
	return m.Heard && m.Role == "director" && (m.State == membership.Ready.String() || m.State == membership.Degraded.String())
}

// StartDrained makes an engine that does not run yet start without taking a share.
func (e *Engine) StartDrained() {
	e.tryPost(func(now time.Duration) { e.core.Drain(now, true) })
}
