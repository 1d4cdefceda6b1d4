package services

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"saru/internal/gossip"
	"saru/internal/saru/settings"
	"saru/membership"
	"saru/partition"
	"saru/partition/nft"
)

const (
	// maxServicesLogged is how many services are named in the log at each change.
	maxServicesLogged = 20
	// A failed change of the division is retried after minRetryDelay. The delay doubles with
	// each further failure, up to maxRetryDelay.
	minRetryDelay = 2 * time.Second
	maxRetryDelay = 5 * time.Minute
)

var errChangeReverted = errors.New("not all directors completed the change")

// A PlanChangeProtocol agrees on the division with the other directors. *engine.Engine is one.
type PlanChangeProtocol interface {
	IsShuttingDown() bool
	ArePlannedMovesFrozen(ctx context.Context) (bool, error)

	PlanChangeState(ctx context.Context) (membership.Division, error)
	WithdrawPreparedPlan(ctx context.Context, shape uint64) (bool, error)
	OfferPreparedPlan(ctx context.Context, shape uint64) error
	PlanSwitched() <-chan struct{}

	CloseForPlanChange(ctx context.Context) error
	ReopenWithOldPlan(ctx context.Context) error
	RejoinWithNewPlan(ctx context.Context, shape uint64) error
}

// A PlanLoader holds the two ways to give a share's filter another division.
type PlanLoader struct {
	// PreparePlan loads the division of the plan to beside that of the plan from.
	PreparePlan func(ctx context.Context, from, to partition.Plan) error
	// ReplacePlan replaces the current division. The share must be closed.
	ReplacePlan func(partition.Plan) error
}

// A DivisionUpdater changes the share's division when the services in IPVS require it.
type DivisionUpdater struct {
	currentSettings *atomic.Pointer[settings.Share]
	protocol        PlanChangeProtocol
	planLoader      PlanLoader
	log             *slog.Logger
	readServices    func() ([]VirtualService, error)
	// announceWantedShape gossips the shape that this director wants.
	announceWantedShape func(shape string)
	// directorsNotWantingShape returns the directors that have not announced a shape.
	directorsNotWantingShape func(shape string) []string

	// desiredDivision is what the services required when they were last read.
	desiredDivision derivedDivision
	// activeDivision is the current division. Its services have all real servers' ports that the
	// division covers.
	activeDivision derivedDivision
	// activeCoversDesired is set if the active division also fits the desired services.
	activeCoversDesired bool
	// preparedDivision is the division that was last prepared. It is nil once the kernel has only one
	// division.
	preparedDivision *derivedDivision
	// isPreparedOffered is set if the protocol had prepared as its next division when it was last asked.
	isPreparedOffered bool
	// unconfirmedDivision is a change that closed the share, and whose result could not be read back.
	// It is repeated before anything else.
	unconfirmedDivision *derivedDivision
	// changeFailure is the last failure to change to another division.
	changeFailure failedChange
	// cleanupFailure is the last failure to load the active division alone, which ends a
	// change.
	cleanupFailure failedChange

	// reloadedGather is the share.gather of the last reload, or nil.
	reloadedGather atomic.Pointer[settings.Gather]
	// blockedReason is what Obstacle returns.
	blockedReason atomic.Pointer[string]
	isChanging    atomic.Bool
}

// A failedChange records a failed change of the division, and when to retry it.
type failedChange struct {
	shape      uint64
	retryAt    time.Time
	retryDelay time.Duration
	err        error
}

// errorUntilRetry returns the error if the failure is for that shape, and no retry is due yet.
func (f *failedChange) errorUntilRetry(shape uint64) error {
	if f.shape == shape && time.Now().Before(f.retryAt) {
		return f.err
	}
	return nil
}

// NewDivisionUpdater reads the services once, and stores the settings that they require in
// current. Run keeps current up to date.
func NewDivisionUpdater(log *slog.Logger, current *atomic.Pointer[settings.Share], read func() ([]VirtualService, error)) *DivisionUpdater {
	r := &DivisionUpdater{currentSettings: current, log: log, readServices: read}
	all, err := read()
	if err != nil {
		r.activeDivision = derivedDivision{nil, current.Load(), current.Load().Shape()}
		r.setBlockedReason(readErrorText(err))
		return r
	}
	s := DeriveSettings(current.Load(), all)
	current.Store(s)
	r.activeDivision = derivedDivision{all, s, s.Shape()}
	r.logServices(s.ServiceDivisions)
	return r
}

// logServices logs how services are divided, or only the first ones if there are many.
func (r *DivisionUpdater) logServices(services []partition.Service) {
	for i, s := range services {
		if i == maxServicesLogged {
			r.log.Info("more services have their own division; 'saru status' lists them", "services", len(services)-i)
			break
		}
		r.log.Info("service has its own division", "service", s.String(), "by", s.Division.String(), "why", s.Why)
	}
}

// Run follows the services until ctx ends. changed is Reader.Changed.
func (r *DivisionUpdater) Run(ctx context.Context, p PlanChangeProtocol, peers *gossip.Node, k PlanLoader, changed func() <-chan struct{}) error {
	r.protocol, r.announceWantedShape, r.directorsNotWantingShape, r.planLoader = p, peers.SetWantedShape, peers.DirectorsNotWantingShape, k
	tick := time.NewTicker(ReadInterval)
	defer tick.Stop()
	for {
		edited := changed()
		if err := r.reconcile(ctx); err != nil && ctx.Err() == nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		case <-edited:
		case <-p.PlanSwitched():
		}
	}
}

// reconcile adopts a change that the protocol has completed, reads the services, and takes the
// next step towards the division that they require.
func (r *DivisionUpdater) reconcile(ctx context.Context) error {
	state, err := r.protocol.PlanChangeState(ctx)
	if err != nil {
		return err
	}
	if state.UnderWay {
		r.isChanging.Store(true)
	}
	if state.Shape != r.activeDivision.shape && r.preparedDivision != nil {
		r.adoptDivision(*r.preparedDivision)
	} else if r.isPreparedOffered && state.Next == 0 {
		// The change was reverted. Back off, because each try refuses some flows.
		r.recordFailure(r.preparedDivision.shape, errChangeReverted)
	}
	r.isPreparedOffered = state.Next != 0
	if r.protocol.IsShuttingDown() {
		// The share is being given away, so its division no longer matters.
		return nil
	}
	if r.unconfirmedDivision != nil {
		return r.closeShareAndChangeDivision(ctx, *r.unconfirmedDivision)
	}
	all, err := r.readServices()
	if err != nil {
		r.setBlockedReason(readErrorText(err))
		// The division stays until the services can be read.
		return r.prepareDivision(ctx, state, r.activeDivision)
	}
	r.updateDesiredDivision(all)
	wanted := r.wantedShape()
	r.announceWantedShape(settings.ShapeText(wanted))
	frozen, err := r.protocol.ArePlannedMovesFrozen(ctx)
	if err != nil {
		return err
	}
	why := r.findBlockedReason(wanted, frozen, state.Cut && state.Rigid == "")
	r.setBlockedReason(why)
	switch {
	case wanted != r.activeDivision.shape && state.Rigid == "" && r.recentFailure(wanted) == nil:
		// The protocol itself waits for the other directors.
		return r.prepareDivision(ctx, state, r.desiredDivision)
	case wanted == r.activeDivision.shape || why != "" || r.preparedDivision != nil:
		return r.prepareDivision(ctx, state, r.activeDivision)
	}
	r.log.Warn("closing the share to change its division; upgrade the older node to avoid that", "node", state.Rigid)
	return r.closeShareAndChangeDivision(ctx, r.desiredDivision)
}

// prepareDivision makes next the division that the kernel has beside the current one, and offers it
// to the protocol. If next is the current one, the kernel forgets any other.
func (r *DivisionUpdater) prepareDivision(ctx context.Context, state membership.Division, next derivedDivision) error {
	stays := next.shape == r.activeDivision.shape
	if stays && r.preparedDivision == nil || state.Next == next.shape {
		return nil
	}
	if free, err := r.protocol.WithdrawPreparedPlan(ctx, r.activeDivision.shape); !free {
		return err
	}
	if r.isPreparedOffered = false; r.recentFailure(next.shape) != nil {
		return nil
	}
	r.preparedDivision = &next
	if err := r.planLoader.PreparePlan(ctx, r.activeDivision.settings.Plan(), next.settings.Plan()); err != nil {
		if ctx.Err() == nil {
			r.recordFailure(next.shape, err)
		}
		return nil
	}
	r.isChanging.Store(false)
	if stays {
		r.preparedDivision, r.cleanupFailure = nil, failedChange{}
		return nil
	}
	r.isPreparedOffered = true
	return r.protocol.OfferPreparedPlan(ctx, next.shape)
}

// closeShareAndChangeDivision closes the share, replaces the table and rejoins. A node of the first release
// knows no other way, so all nodes do this while one is in the cluster (rule R8).
func (r *DivisionUpdater) closeShareAndChangeDivision(ctx context.Context, next derivedDivision) error {
	if err := r.protocol.CloseForPlanChange(ctx); err != nil {
		if ctx.Err() != nil {
			return err
		}
		r.recordFailure(next.shape, fmt.Errorf("the share did not close: %w", err))
		return r.protocol.ReopenWithOldPlan(ctx)
	}
	firstTry := r.unconfirmedDivision == nil
	r.unconfirmedDivision = nil
	switch err := r.planLoader.ReplacePlan(next.settings.Plan()); {
	case errors.Is(err, nft.ErrUnknown):
		// Whichever division the kernel has, the share stays closed until it is known.
		if r.unconfirmedDivision = &next; firstTry {
			r.log.Error("cannot read the new division back from the kernel; the share stays closed meanwhile", "err", err)
		}
		return nil
	case err != nil:
		r.recordFailure(next.shape, err)
		return r.protocol.ReopenWithOldPlan(ctx)
	}
	r.adoptDivision(next)
	return r.protocol.RejoinWithNewPlan(ctx, next.shape)
}

// adoptDivision publishes the division that the kernel has changed to.
func (r *DivisionUpdater) adoptDivision(next derivedDivision) {
	r.activeDivision, r.desiredDivision, r.activeCoversDesired, r.changeFailure = next, next, true, failedChange{}
	r.currentSettings.Store(next.settings)
	r.logServices(next.settings.ServiceDivisions)
	r.log.Info("changed the share's division to fit the virtual services", "services", len(next.settings.ServiceDivisions))
}

// recordFailure records that a change failed, and when to try again.
func (r *DivisionUpdater) recordFailure(shape uint64, err error) {
	last, wait := &r.changeFailure, minRetryDelay
	if shape == r.activeDivision.shape {
		last = &r.cleanupFailure
	}
	if last.shape == shape {
		wait = min(2*last.retryDelay, maxRetryDelay)
	}
	err = fmt.Errorf("cannot apply the division that the virtual services require: %w; retrying in %v", err, wait)
	*last = failedChange{shape, time.Now().Add(wait), wait, err}
	r.setBlockedReason(err.Error())
}

// recentFailure returns the kernel's last error for a shape, until a retry is due.
func (r *DivisionUpdater) recentFailure(shape uint64) error {
	return cmp.Or(r.changeFailure.errorUntilRetry(shape), r.cleanupFailure.errorUntilRetry(shape))
}

func readErrorText(err error) string { return "cannot read the virtual services: " + err.Error() }

// findBlockedReason returns what keeps the directors from dividing by the wanted shape, or "".
func (r *DivisionUpdater) findBlockedReason(wanted uint64, frozen, cut bool) string {
	if err := r.recentFailure(wanted); err != nil {
		return err.Error()
	}
	switch differs := r.directorsNotWantingShape(settings.ShapeText(wanted)); {
	case len(differs) > 0:
		return "the virtual services of " + strings.Join(differs, ", ") + " require another division; configure the same services and share.gather on all directors"
	case wanted == r.activeDivision.shape:
	case frozen:
		return "the virtual services require another division, but planned moves are stopped; run 'saru unfreeze'"
	case cut:
		return "the virtual services require another division, but not all nodes hear each other"
	}
	return ""
}

// setBlockedReason records the obstacle to a new division, and logs a new one.
func (r *DivisionUpdater) setBlockedReason(why string) {
	if why != "" && why != r.BlockedReason() {
		r.log.Warn("keeping the share's division", "why", why)
	}
	r.blockedReason.Store(&why)
}

// IsChanging reports whether the kernel still serves established flows by two divisions. It may
// be called on nil.
func (r *DivisionUpdater) IsChanging() bool { return r != nil && r.isChanging.Load() }

// BlockedReason returns the obstacle to a new division, or "". It may be called on nil.
func (r *DivisionUpdater) BlockedReason() string {
	if r == nil || r.blockedReason.Load() == nil {
		return ""
	}
	return *r.blockedReason.Load()
}
