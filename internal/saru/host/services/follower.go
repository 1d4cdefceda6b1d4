package services

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"saru/internal/base/task"
	"saru/internal/daemon/gossip"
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
	WithdrawPreparedPlan(ctx context.Context, addressless uint64) (bool, error)
	OfferPreparedPlan(ctx context.Context, shape, addressless uint64) error
	PlanSwitched() <-chan struct{}
	DirectorsWithOtherAddresses(ctx context.Context) (map[string]uint64, error)

	CloseForPlanChange(ctx context.Context) error
	ReopenWithOldPlan(ctx context.Context) error
	RejoinWithNewPlan(ctx context.Context, shape, addressless uint64) error
}

// A PlanLoader holds the two functions that load a new plan into the kernel's filter.
type PlanLoader struct {
	// PreparePlan loads the plan to, while the plan from stays in force.
	PreparePlan func(ctx context.Context, from, to partition.Plan) error
	// ReplacePlan replaces the current plan at once. The share must have no open buckets.
	ReplacePlan func(partition.Plan) error
}

// A DivisionUpdater changes how a share's packets map to buckets when the services in IPVS
// require it, as when a persistent service is added.
type DivisionUpdater struct {
	// mu serialises reconcile and ChangeAddresses.
	mu              sync.Mutex
	currentSettings *atomic.Pointer[settings.Share]
	protocol        PlanChangeProtocol
	planLoader      PlanLoader
	log             *slog.Logger
	readServices    func() ([]VirtualService, error)
	// announceWantedShape gossips the hash (shape) of the plan that this director wants.
	announceWantedShape func(shape string)
	// directorsNotWantingShape returns the directors that have not gossiped the given plan
	// hash.
	directorsNotWantingShape func(shape string) []string
	// askForDivisionToJoin returns the division of the directors that serve, if that keeps this
	// director out and was derived for other addresses. It may be nil.
	askForDivisionToJoin func(context.Context) (settings.Division, bool)

	// desiredDivision is the division that the services in IPVS required when they were last
	// read.
	desiredDivision derivedDivision
	// activeDivision is the current division. Its services have all real servers' ports that the
	// division covers.
	activeDivision derivedDivision
	// activeCoversDesired is set if the active division also fits the desired services.
	activeCoversDesired bool
	// preparedDivision is the division that was last prepared. It is nil once the kernel has
	// only one division.
	preparedDivision *derivedDivision
	// isPreparedOffered is set if, at the last check, the protocol was ready to switch to
	// preparedDivision.
	isPreparedOffered bool
	// unconfirmedDivision is a division that was written to the kernel with the share closed,
	// but could not be read back. Writing it is retried before anything else.
	unconfirmedDivision *derivedDivision
	// changeFailure is the last failure to change to another division.
	changeFailure failedChange
	// cleanupFailure is the last failure to remove the unused division from the kernel at the
	// end of a change.
	cleanupFailure failedChange

	// publishedPorts is what checkd was last told, or nil. Only Run uses it.
	publishedPorts *dividedPorts

	// reloadedGather is the share.gather of the last reload, or nil.
	reloadedGather atomic.Pointer[settings.Gather]
	// blockedReason explains why the division cannot be changed as the services require, or is
	// "".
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
		r.activeDivision = newDerivedDivision(nil, current.Load())
		r.setBlockedReason(readErrorText(err))
		return r
	}
	s := DeriveSettings(current.Load(), all)
	current.Store(s)
	r.activeDivision = newDerivedDivision(all, s)
	r.logServices(s.ServiceDivisions)
	return r
}

// logServices logs how services are divided, or only the first ones if there are many.
func (u *DivisionUpdater) logServices(services []partition.Service) {
	for i, s := range services {
		if i == maxServicesLogged {
			u.log.Info("more services have their own division; 'saru status --verbose' lists them", "services", len(services)-i)
			break
		}
		u.log.Info("service has its own division", "service", s.String(), "by", s.Division.String(), "why", s.Why)
	}
}

// Run keeps the division in line with the services in IPVS until ctx ends. changed returns a
// channel that is closed when the services change: pass Reader.Changed.
func (u *DivisionUpdater) Run(ctx context.Context, p PlanChangeProtocol, peers *gossip.Node, k PlanLoader, changed func() <-chan struct{},
	askForDivisionToJoin func(context.Context) (settings.Division, bool),
) error {
	u.mu.Lock()
	u.protocol = p
	u.announceWantedShape = peers.SetWantedShape
	u.directorsNotWantingShape = peers.DirectorsNotWantingShape
	u.askForDivisionToJoin = askForDivisionToJoin
	u.planLoader = k
	u.mu.Unlock()
	defer u.publishDividedPorts(dividedPorts{})
	for {
		edited := changed()
		if err := u.reconcile(ctx); err != nil && ctx.Err() == nil {
			return err
		}
		u.publishDividedPorts(u.listDividedPorts())
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(task.UntilNextPeriod(ReadInterval)):
		case <-edited:
		case <-p.PlanSwitched():
		}
	}
}

// reconcile adopts a change that the protocol has completed, reads the services, and takes the
// next step towards the division that they require.
func (u *DivisionUpdater) reconcile(ctx context.Context) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	state, err := u.protocol.PlanChangeState(ctx)
	if err != nil {
		return err
	}
	if state.UnderWay {
		u.isChanging.Store(true)
	}
	if state.AddresslessShape != u.activeDivision.shape && u.preparedDivision != nil {
		u.adoptDivision(*u.preparedDivision)
	} else if u.isPreparedOffered && state.Next == 0 {
		// The change was reverted. Back off, because each try refuses some flows.
		u.recordFailure(u.preparedDivision.shape, errChangeReverted)
	}
	u.isPreparedOffered = state.Next != 0
	if u.protocol.IsShuttingDown() {
		// The share is being given away, so its division no longer matters.
		return nil
	}
	if u.unconfirmedDivision != nil {
		return u.closeShareAndChangeDivision(ctx, *u.unconfirmedDivision)
	}
	all, err := u.readServices()
	if err != nil {
		u.setBlockedReason(readErrorText(err))
		// The division stays until the services can be read.
		return u.prepareDivision(ctx, state, u.activeDivision)
	}
	u.updateDesiredDivision(all)
	wantedDivision := u.wantedDivision()
	wanted := wantedDivision.shape
	u.announceWantedShape(settings.ShapeText(wantedDivision.fullShape))
	if theirs, ok := u.findDivisionToJoin(ctx, all); ok && state.Rigid == "" {
		return u.prepareDivision(ctx, state, theirs)
	}
	frozen, err := u.protocol.ArePlannedMovesFrozen(ctx)
	if err != nil {
		return err
	}
	withOtherAddresses, err := u.protocol.DirectorsWithOtherAddresses(ctx)
	if err != nil {
		return err
	}
	why := u.findBlockedReason(wantedDivision, slices.Sorted(maps.Keys(withOtherAddresses)), frozen, state.Cut && state.Rigid == "")
	u.setBlockedReason(why)
	switch {
	case wanted != u.activeDivision.shape && state.Rigid == "" && u.recentFailure(wanted) == nil:
		// The protocol itself waits for the other directors.
		return u.prepareDivision(ctx, state, u.desiredDivision)
	case wanted == u.activeDivision.shape || why != "" || u.preparedDivision != nil:
		return u.prepareDivision(ctx, state, u.activeDivision)
	}
	u.log.Warn("closing the share to change its division; upgrade the older node to avoid that", "node", state.Rigid)
	return u.closeShareAndChangeDivision(ctx, u.desiredDivision)
}

// prepareDivision loads next into the kernel in addition to the current division, and tells
// the protocol that this director can switch to it. If next is the current division, the
// kernel drops any other.
func (u *DivisionUpdater) prepareDivision(ctx context.Context, state membership.Division, next derivedDivision) error {
	stays := next.shape == u.activeDivision.shape
	if stays && u.preparedDivision == nil || state.AddresslessNext == next.shape {
		return nil
	}
	if free, err := u.protocol.WithdrawPreparedPlan(ctx, u.activeDivision.shape); !free {
		return err
	}
	u.isPreparedOffered = false
	if u.recentFailure(next.shape) != nil {
		return nil
	}
	u.preparedDivision = &next
	if err := u.planLoader.PreparePlan(ctx, u.activeDivision.settings.Plan(), next.settings.Plan()); err != nil {
		if ctx.Err() == nil {
			u.recordFailure(next.shape, err)
		}
		return nil
	}
	u.isChanging.Store(false)
	if stays {
		u.preparedDivision, u.cleanupFailure = nil, failedChange{}
		return nil
	}
	u.isPreparedOffered = true
	return u.protocol.OfferPreparedPlan(ctx, next.fullShape, next.shape)
}

// closeShareAndChangeDivision closes all buckets, replaces the filter's table and rejoins the
// cluster. Version 0.1.0 cannot switch divisions while it serves, so all nodes do this
// while any node runs that release (rule R8 of docs/internals/protocol.md).
func (u *DivisionUpdater) closeShareAndChangeDivision(ctx context.Context, next derivedDivision) error {
	if err := u.protocol.CloseForPlanChange(ctx); err != nil {
		if ctx.Err() != nil {
			return err
		}
		u.recordFailure(next.shape, fmt.Errorf("the share did not close: %w", err))
		return u.protocol.ReopenWithOldPlan(ctx)
	}
	firstTry := u.unconfirmedDivision == nil
	u.unconfirmedDivision = nil
	switch err := u.planLoader.ReplacePlan(next.settings.Plan()); {
	case errors.Is(err, nft.ErrUnknown):
		// Whichever division the kernel has, the share stays closed until it is known.
		u.unconfirmedDivision = &next
		if firstTry {
			u.log.Error("cannot read the new division back from the kernel; the share stays closed meanwhile", "err", err)
		}
		return nil
	case err != nil:
		u.recordFailure(next.shape, err)
		return u.protocol.ReopenWithOldPlan(ctx)
	}
	u.adoptDivision(next)
	return u.protocol.RejoinWithNewPlan(ctx, next.fullShape, next.shape)
}

// adoptDivision publishes the division that the kernel has changed to.
func (u *DivisionUpdater) adoptDivision(next derivedDivision) {
	u.activeDivision = next
	u.desiredDivision = next
	u.activeCoversDesired = true
	u.changeFailure = failedChange{}
	if next.settings.HasInheritedDivision() {
		// This is the other directors' division, and the services may require another.
		u.desiredDivision = derivedDivision{}
	}
	u.currentSettings.Store(next.settings)
	u.logServices(next.settings.ServiceDivisions)
	u.log.Info("changed the share's division to fit the virtual services", "services", len(next.settings.ServiceDivisions))
}

// recordFailure records that a change failed, and when to try again.
func (u *DivisionUpdater) recordFailure(shape uint64, err error) {
	last, wait := &u.changeFailure, minRetryDelay
	if shape == u.activeDivision.shape {
		last = &u.cleanupFailure
	}
	if last.shape == shape {
		wait = min(2*last.retryDelay, maxRetryDelay)
	}
	err = fmt.Errorf("cannot apply the division that the virtual services require: %w; retrying in %v", err, wait)
	*last = failedChange{shape, time.Now().Add(wait), wait, err}
	u.setBlockedReason(err.Error())
}

// recentFailure returns the kernel's last error for a shape, until a retry is due.
func (u *DivisionUpdater) recentFailure(shape uint64) error {
	return cmp.Or(u.changeFailure.errorUntilRetry(shape), u.cleanupFailure.errorUntilRetry(shape))
}

func readErrorText(err error) string { return "cannot read the virtual services: " + err.Error() }

// findBlockedReason explains why the directors cannot switch to the division next, or returns "".
// cut means that not all nodes hear each other.
func (u *DivisionUpdater) findBlockedReason(next derivedDivision, withOtherAddresses []string, frozen, cut bool) string {
	wanted := next.shape
	if err := u.recentFailure(wanted); err != nil {
		return err.Error()
	}
	// The gossiped hash covers the addresses, so it says nothing of such a director's services.
	differs := slices.DeleteFunc(u.directorsNotWantingShape(settings.ShapeText(next.fullShape)), func(name string) bool { return slices.Contains(withOtherAddresses, name) })
	if wanted == u.activeDivision.shape {
		// A director that is starting has announced no shape yet. It holds up a change, but
		// does not ask for one.
		announced := u.directorsNotWantingShape("")
		differs = slices.DeleteFunc(differs, func(name string) bool { return !slices.Contains(announced, name) })
	}
	switch {
	case len(differs) > 0:
		return "the virtual services of " + strings.Join(differs, ", ") + " require another division; configure the same services and share.gather on all directors"
	case wanted == u.activeDivision.shape:
	case len(withOtherAddresses) > 0:
		return "the virtual services require another division, which waits for " + strings.Join(withOtherAddresses, ", ") + "; give all directors the same share.addresses and services, and reload them"
	case frozen:
		return "the virtual services require another division, but planned moves are stopped; run 'saru unfreeze'"
	case cut:
		return "the virtual services require another division, but not all nodes hear each other"
	}
	return ""
}

// setBlockedReason records why the division cannot change, and logs the reason if it is new.
func (u *DivisionUpdater) setBlockedReason(why string) {
	if why != "" && why != u.BlockedReason() {
		u.log.Warn("keeping the share's division", "why", why)
	}
	u.blockedReason.Store(&why)
}

// IsChanging reports whether the kernel still serves established flows by two divisions. It may
// be called on nil.
func (u *DivisionUpdater) IsChanging() bool { return u != nil && u.isChanging.Load() }

// BlockedReason explains why the division cannot be changed as the services require, or
// returns "". It may be called on a nil DivisionUpdater.
func (u *DivisionUpdater) BlockedReason() string {
	if u == nil || u.blockedReason.Load() == nil {
		return ""
	}
	return *u.blockedReason.Load()
}
