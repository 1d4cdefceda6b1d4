package engine

import (
	"context"
	"time"

	"saru/internal/saru/settings"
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
