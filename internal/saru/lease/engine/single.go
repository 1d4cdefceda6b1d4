package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"saru/internal/base/task"
	"saru/internal/config"
	"saru/internal/primary"
	"saru/membership"
)

// MoveTimeout bounds how long 'saru move' waits. Each move waits for syncd to copy the
// connections. The timeout covers that wait twice: for a move that is already under way, and
// for the requested one.
const MoveTimeout = 2*membership.DefaultBarrierWait + 4*time.Second

// AnswersForVIPs reports whether this node answers ARP and NDP for the virtual addresses. That
// is the master, in mode single the owner, and in mode spread every holder of buckets. It never blocks.
// It reads the clock, so an owner stops answering when its lease expires, even if the engine hangs.
func (e *Engine) AnswersForVIPs() bool {
	if e.dealsAddresses {
		return e.hasOpenBuckets.Load()
	}
	if e.isSingleMode {
		return e.now() < time.Duration(e.ownerLeaseEnd.Load())
	}
	return e.IsMaster()
}

// updateAnswersForVIPs updates IsMaster and AnswersForVIPs, and reports whether the latter has
// become true.
func (e *Engine) updateAnswersForVIPs() bool {
	answeredBefore := e.AnswersForVIPs()
	e.isMaster.Store(e.core.IsMaster())
	e.ownerLeaseEnd.Store(int64(e.core.OwnsUntil()))
	return !answeredBefore && e.AnswersForVIPs()
}

// SetOwnerPreference applies share.prefer and share.failback.
func (e *Engine) SetOwnerPreference(ctx context.Context, p membership.Preference) error {
	return e.queueCallAndWait(ctx, func(now time.Duration) {
		e.coreConfig.Preference = p
		e.core.SetPreference(now, p)
	})
}

// SetPriorities applies share.priorities.
func (e *Engine) SetPriorities(ctx context.Context, priorities []int) error {
	return e.queueCallAndWait(ctx, func(now time.Duration) {
		e.coreConfig.Priorities = priorities
		e.core.SetPriorities(now, priorities)
	})
}

// SetFailbackDelay applies share.failback_delay.
func (e *Engine) SetFailbackDelay(ctx context.Context, delay time.Duration) error {
	return e.queueCallAndWait(ctx, func(now time.Duration) {
		e.coreConfig.FailbackDelay = delay
		e.core.SetFailbackDelay(now, delay)
	})
}

// directorAddrLookup returns a function for membership.Config.AddrOf. own is this node's address.
func (e *Engine) directorAddrLookup(own netip.Addr) func(membership.NodeID) string {
	ownText := own.String()
	return func(id membership.NodeID) string {
		if id == e.nodeID {
			return ownText
		}
		return e.addrsByPeer[id].addrText
	}
}

// PreventFailback pins the share to its present owner in mode single, if this director would
// otherwise take it by preference. It leaves a pin alone that is in force.
func (e *Engine) PreventFailback(ctx context.Context) error {
	return e.queueCallAndWait(ctx, func(now time.Duration) {
		if e.core.FollowsPrimary() {
			// Such a share never fails back, and a pin would vouch for the owner's data.
			return
		}
		owner := e.core.Bucket(now, 0).Owner
		if owner != "" && e.core.WouldFailBackFrom(owner) && e.core.Snapshot(now).Pinned == "" {
			e.core.Pin(now, membership.ID(owner))
		}
	})
}

// MoveToDirector pins the share to the named director in mode single, and returns when that
// director serves it. A move that fails leaves the pin as it was. An unknown or ambiguous name
// yields an error of config.Invalidf.
func (e *Engine) MoveToDirector(ctx context.Context, name string) error {
	var to membership.MemberInfo
	var previousPin string
	var refusal error
	err := e.queueCallAndWait(ctx, func(now time.Duration) {
		snap := e.core.Snapshot(now)
		previousPin = snap.Pinned
		if to, refusal = findMoveTarget(&snap, name); refusal != nil {
			return
		}
		if !e.core.WouldFollowPin(to.Node) {
			refusal = fmt.Errorf("not moved: %s is less fit than another director; 'saru status' says why", to.Name)
			return
		}
		e.core.Pin(now, to.Node)
	})
	if err != nil {
		return err
	}
	if refusal != nil {
		return refusal
	}
	// If the caller goes away, the move goes on.
	if err = e.awaitMove(ctx, to); err != nil && ctx.Err() == nil {
		return errors.Join(err, e.restorePin(ctx, to.Name, previousPin))
	}
	return err
}

// awaitMove waits until the pinned director has the share, for at most MoveTimeout.
func (e *Engine) awaitMove(ctx context.Context, to membership.MemberInfo) error {
	ctx, cancel := context.WithTimeoutCause(ctx, MoveTimeout, fmt.Errorf("the move was cancelled: the share has not reached %s after %v; see 'saru status'", to.Name, MoveTimeout))
	defer cancel()
	for task.Pause(ctx, moveProgressPollInterval) {
		snap, err := e.Snapshot(ctx)
		if err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
		// A primary ends the pin as soon as it has the share, so the share counts first.
		if slices.ContainsFunc(snap.Members, func(m membership.MemberInfo) bool { return m.Node == to.Node && m.Open > 0 }) {
			return nil
		}
		if snap.Pinned != to.Name {
			return fmt.Errorf("the move was cancelled: %s has become less fit than another director, or a later move replaced it; see 'saru status'", to.Name)
		}
	}
	return context.Cause(ctx)
}

// restorePin puts back the pin that a failed move to target has replaced, unless a later move
// has set another. previous is "" if there was no pin.
func (e *Engine) restorePin(ctx context.Context, target, previous string) error {
	return e.queueCallAndWait(ctx, func(now time.Duration) {
		if pinned := e.core.Snapshot(now).Pinned; pinned != "" && pinned != target {
			return
		}
		var node membership.NodeID
		if previous != "" {
			node = membership.ID(previous)
		}
		e.core.Pin(now, node)
	})
}

// findMoveTarget returns the named director, or why the share cannot move there.
func findMoveTarget(s *membership.Snapshot, name string) (to membership.MemberInfo, err error) {
	var all, named []string
	for _, m := range s.Members {
		if m.Role != "director" {
			continue
		}
		all = append(all, m.Name)
		// An exact name wins, even if it is also another director's short name.
		if name == m.Name {
			to, named = m, []string{name}
			break
		}
		if membership.MatchesName(name, m.Name) {
			to, named = m, append(named, m.Name)
		}
	}
	slices.Sort(all)
	switch {
	case len(named) == 0:
		return to, config.Invalidf("director %q: not a director of this share; use one of %s", name, strings.Join(all, ", "))
	case len(named) > 1:
		return to, config.Invalidf("director %q: several have this host name; use one of %s", name, strings.Join(named, ", "))
	case s.Frozen:
		return to, errors.New("not moved: planned moves are stopped; run 'saru unfreeze' first")
	case to.Primary == primary.Standby:
		return to, fmt.Errorf("not moved: %s is not the primary; promote its database, and the virtual IP follows", to.Name)
	case !canTakeShare(to) && !(to.Primary.Passes() && hasJoined(to)):
		return to, fmt.Errorf("not moved: %s is %s; it must be ready", to.Name, to.State)
	}
	return to, nil
}
