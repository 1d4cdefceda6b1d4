package services

import (
	"context"
	"errors"
)

// ErrDivisionChanging means that the addresses must wait for the end of a change of division.
var ErrDivisionChanging = errors.New("the share's division is changing")

// ChangeAddresses calls change while the division is not changing, and no other is prepared.
// change may load other addresses into the kernel, and store them in the current settings. It must
// keep the division: the updater then finds out whether the new addresses need another.
//
// On a nil DivisionUpdater it only calls change.
func (r *DivisionUpdater) ChangeAddresses(ctx context.Context, change func() error) error {
	if r == nil {
		return change()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.protocol == nil || r.unconfirmedDivision != nil {
		return ErrDivisionChanging
	}
	if free, err := r.protocol.WithdrawPreparedPlan(ctx, r.activeDivision.shape); !free {
		return errors.Join(ErrDivisionChanging, err)
	}
	err := change()
	r.activeDivision = newDerivedDivision(r.activeDivision.services, r.currentSettings.Load())
	r.desiredDivision, r.isPreparedOffered = derivedDivision{}, false
	return err
}

// findDivisionToJoin returns the other directors' division, applied to this director's addresses,
// if this director must take it in order to join (rule A4 of docs/internals/protocol.md).
func (r *DivisionUpdater) findDivisionToJoin(ctx context.Context, all []VirtualService) (derivedDivision, bool) {
	if r.FindDivisionToJoin == nil {
		return derivedDivision{}, false
	}
	d, ok := r.FindDivisionToJoin(ctx)
	if !ok {
		return derivedDivision{}, false
	}
	theirs := newDerivedDivision(all, r.activeDivision.settings.WithDivision(d))
	return theirs, theirs.shape != 0
}
