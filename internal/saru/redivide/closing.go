package redivide

import (
	"context"
	"errors"
	"fmt"

	"saru/partition/nft"
)

// changeClosed closes the share, replaces the table and rejoins. A node of the first release
// knows no other way, so all do the same while one is in the cluster (rule R8).
func (r *Follower) changeClosed(ctx context.Context, next asked) error {
	if err := r.protocol.Hold(ctx); err != nil {
		if ctx.Err() != nil {
			return err
		}
		r.refuse(next.shape, fmt.Errorf("the share did not close: %w", err))
		return r.protocol.Release(ctx)
	}
	known := r.stuck == nil
	r.stuck = nil
	switch err := r.kernel.Replan(next.settings.Plan()); {
	case errors.Is(err, nft.ErrUnknown):
		// Whichever division the kernel has, the share stays closed until it is known.
		if r.stuck = &next; known {
			r.log.Error("cannot read the new division back from the kernel; the share stays closed meanwhile", "err", err)
		}
		return nil
	case err != nil:
		r.refuse(next.shape, err)
		return r.protocol.Release(ctx)
	}
	r.adopt(next)
	return r.protocol.Restart(ctx, next.shape)
}
