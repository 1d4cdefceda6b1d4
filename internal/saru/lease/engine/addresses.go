package engine

import (
	"context"
	"time"

	"saru/internal/saru/fault"
	"saru/internal/saru/settings"
	"saru/membership"
)

// SetAddresses makes the heartbeats announce the addresses of s, which has the current division.
// No other plan may be prepared: see WithdrawPreparedPlan.
func (e *Engine) SetAddresses(ctx context.Context, s *settings.Share) error {
	shape, base := s.Shape(), s.ShapeWithoutServices()
	return e.queueCallAndWait(ctx, func(now time.Duration) {
		if e.coreConfig.Base != 0 {
			e.coreConfig.Base = base
		}
		e.core.SetAddresses(now, shape, e.coreConfig.Base)
	})
}

// NodeWithFixedAddresses names a node beside which the addresses must not change, or returns "".
func (e *Engine) NodeWithFixedAddresses(ctx context.Context) (string, error) {
	return queryEngine(ctx, e, func(time.Duration) string { return e.core.NodeWithFixedAddresses() })
}

// DirectorsWithOtherAddresses returns the directors whose list of addresses differs from this
// one's, each with its settings.Share.ShapeWithoutServices.
func (e *Engine) DirectorsWithOtherAddresses(ctx context.Context) (map[string]uint64, error) {
	return queryEngine(ctx, e, func(time.Duration) map[string]uint64 { return e.core.DirectorsWithOtherAddresses() })
}

// DirectorWithOtherDivision names a director whose division keeps this one from joining, or
// returns "".
func (e *Engine) DirectorWithOtherDivision(ctx context.Context) (string, error) {
	return queryEngine(ctx, e, func(time.Duration) string { return e.core.DirectorWithOtherDivision() })
}

// An addressComparison keeps a joining director from serving beside a list of addresses that it
// has not seen yet (rule A7 of docs/internals/protocol.md).
type addressComparison struct {
	// listIDByDirector has the lists that were compared with this director's.
	listIDByDirector map[string]uint64
	// awaitedDirector names a director whose list the join waits for, or is "".
	awaitedDirector string
}

// SetAddressComparison records the lists that were compared with this director's, and the fault
// that follows. compared has entries of DirectorsWithOtherAddresses, and must not change later.
func (e *Engine) SetAddressComparison(ctx context.Context, compared map[string]uint64, f fault.Fault) {
	e.queueCall(ctx, func(now time.Duration) {
		e.addressComparison.listIDByDirector = compared
		e.setFault(now, f)
		e.updateJoinGate(now)
	})
}

// holdJoinForAddressComparison runs in each turn, since a director may join within a lease.
func (e *Engine) holdJoinForAddressComparison(now time.Duration) {
	c, awaited := &e.addressComparison, ""
	if e.core.State() == membership.Joining {
		for name, listID := range e.core.DirectorsWithOtherAddresses() {
			if c.listIDByDirector[name] != listID {
				awaited = max(awaited, name)
			}
		}
	}
	if awaited != c.awaitedDirector {
		c.awaitedDirector = awaited
		e.updateJoinGate(now)
	}
}

// holdReason returns why the comparison keeps this director out, or "".
func (c *addressComparison) holdReason() string {
	if c.awaitedDirector == "" {
		return ""
	}
	return "asking " + c.awaitedDirector + " for its share.addresses, which differs"
}
