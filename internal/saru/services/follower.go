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

var errReverted = errors.New("not all directors completed the change")

// A Protocol agrees on the division with the other directors. *engine.Engine is one.
type Protocol interface {
	Leaving() bool
	Frozen(ctx context.Context) (bool, error)

	Division(ctx context.Context) (membership.Division, error)
	Withdraw(ctx context.Context, shape uint64) (bool, error)
	Prepared(ctx context.Context, shape uint64) error
	Switched() <-chan struct{}

	Hold(ctx context.Context) error
	Release(ctx context.Context) error
	Restart(ctx context.Context, shape uint64) error
}

// A Kernel holds the two ways to give a share's filter another division.
type Kernel struct {
	// Prepare loads the division of the plan to beside that of the plan from.
	Prepare func(ctx context.Context, from, to partition.Plan) error
	// Replan replaces the current division. The share must be closed.
	Replan func(partition.Plan) error
}

// A Follower changes the share's division when the services in IPVS require it.
type Follower struct {
	current  *atomic.Pointer[settings.Share]
	protocol Protocol
	kernel   Kernel
	log      *slog.Logger
	read     func() ([]Virtual, error)
	// announceShape gossips the shape that this director wants.
	announceShape func(shape string)
	// directorsNotWanting returns the directors that have not announced a shape.
	directorsNotWanting func(shape string) []string

	// desired is what the services required when they were last read.
	desired derivation
	// active is the current division. Its services have all real servers' ports that the
	// division covers.
	active derivation
	// activeCoversDesired is set if the active division also fits the desired services.
	activeCoversDesired bool
	// prepared is the division that was last prepared. It is nil once the kernel has only one
	// division.
	prepared *derivation
	// offered is set if the protocol had prepared as its next division when it was last asked.
	offered bool
	// unconfirmed is a change that closed the share, and whose result could not be read back.
	// It is repeated before anything else.
	unconfirmed *derivation
	// changeFailure is the last failure to change to another division.
	changeFailure failure
	// cleanupFailure is the last failure to load the active division alone, which ends a
	// change.
	cleanupFailure failure

	// gather is the share.gather of the last reload, or nil.
	gather atomic.Pointer[settings.Gather]
	// lastObstacle is what Obstacle returns.
	lastObstacle atomic.Pointer[string]
	changing     atomic.Bool
}

// A failure records a failed change of the division, and when to retry it.
type failure struct {
	shape   uint64
	retryAt time.Time
	delay   time.Duration
	err     error
}

// errorFor returns the error if the failure is for that shape, and no retry is due yet.
func (f *failure) errorFor(shape uint64) error {
	if f.shape == shape && time.Now().Before(f.retryAt) {
		return f.err
	}
	return nil
}

// NewFollower reads the services once, and stores the settings that they require in
// current. Run keeps current up to date.
func NewFollower(log *slog.Logger, current *atomic.Pointer[settings.Share], read func() ([]Virtual, error)) *Follower {
	r := &Follower{current: current, log: log, read: read}
	all, err := read()
	if err != nil {
		r.active = derivation{nil, current.Load(), current.Load().Shape()}
		r.setObstacle(readErrorText(err))
		return r
	}
	s := Divide(current.Load(), all)
	current.Store(s)
	r.active = derivation{all, s, s.Shape()}
	r.logServices(s.Services)
	return r
}

// logServices logs how services are divided, or only the first ones if there are many.
func (r *Follower) logServices(services []partition.Service) {
	for i, s := range services {
		if i == maxServicesLogged {
			r.log.Info("more services have their own division; 'saru status' lists them", "services", len(services)-i)
			break
		}
		r.log.Info("service has its own division", "service", s.String(), "by", s.Division.String(), "why", s.Why)
	}
}

// Run follows the services until ctx ends. changed is Reader.Changed.
func (r *Follower) Run(ctx context.Context, p Protocol, peers *gossip.Node, k Kernel, changed func() <-chan struct{}) error {
	r.protocol, r.announceShape, r.directorsNotWanting, r.kernel = p, peers.SetWantedShape, peers.DirectorsNotWantingShape, k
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
		case <-p.Switched():
		}
	}
}

// reconcile adopts a change that the protocol has completed, reads the services, and takes the
// next step towards the division that they require.
func (r *Follower) reconcile(ctx context.Context) error {
	state, err := r.protocol.Division(ctx)
	if err != nil {
		return err
	}
	if state.UnderWay {
		r.changing.Store(true)
	}
	if state.Shape != r.active.shape && r.prepared != nil {
		r.adoptDivision(*r.prepared)
	} else if r.offered && state.Next == 0 {
		// The change was reverted. Back off, because each try refuses some flows.
		r.recordFailure(r.prepared.shape, errReverted)
	}
	r.offered = state.Next != 0
	if r.protocol.Leaving() {
		// The share is being given away, so its division no longer matters.
		return nil
	}
	if r.unconfirmed != nil {
		return r.changeWhileClosed(ctx, *r.unconfirmed)
	}
	all, err := r.read()
	if err != nil {
		r.setObstacle(readErrorText(err))
		// The division stays until the services can be read.
		return r.prepareDivision(ctx, state, r.active)
	}
	r.updateDesired(all)
	wanted := r.wantedShape()
	r.announceShape(settings.ShapeText(wanted))
	frozen, err := r.protocol.Frozen(ctx)
	if err != nil {
		return err
	}
	why := r.findObstacle(wanted, frozen, state.Cut && state.Rigid == "")
	r.setObstacle(why)
	switch {
	case wanted != r.active.shape && state.Rigid == "" && r.recentFailure(wanted) == nil:
		// The protocol itself waits for the other directors.
		return r.prepareDivision(ctx, state, r.desired)
	case wanted == r.active.shape || why != "" || r.prepared != nil:
		return r.prepareDivision(ctx, state, r.active)
	}
	r.log.Warn("closing the share to change its division; upgrade the older node to avoid that", "node", state.Rigid)
	return r.changeWhileClosed(ctx, r.desired)
}

// prepareDivision makes next the division that the kernel has beside the current one, and offers it
// to the protocol. If next is the current one, the kernel forgets any other.
func (r *Follower) prepareDivision(ctx context.Context, state membership.Division, next derivation) error {
	stays := next.shape == r.active.shape
	if stays && r.prepared == nil || state.Next == next.shape {
		return nil
	}
	if free, err := r.protocol.Withdraw(ctx, r.active.shape); !free {
		return err
	}
	if r.offered = false; r.recentFailure(next.shape) != nil {
		return nil
	}
	r.prepared = &next
	if err := r.kernel.Prepare(ctx, r.active.settings.Plan(), next.settings.Plan()); err != nil {
		if ctx.Err() == nil {
			r.recordFailure(next.shape, err)
		}
		return nil
	}
	r.changing.Store(false)
	if stays {
		r.prepared, r.cleanupFailure = nil, failure{}
		return nil
	}
	r.offered = true
	return r.protocol.Prepared(ctx, next.shape)
}

// changeWhileClosed closes the share, replaces the table and rejoins. A node of the first release
// knows no other way, so all nodes do this while one is in the cluster (rule R8).
func (r *Follower) changeWhileClosed(ctx context.Context, next derivation) error {
	if err := r.protocol.Hold(ctx); err != nil {
		if ctx.Err() != nil {
			return err
		}
		r.recordFailure(next.shape, fmt.Errorf("the share did not close: %w", err))
		return r.protocol.Release(ctx)
	}
	firstTry := r.unconfirmed == nil
	r.unconfirmed = nil
	switch err := r.kernel.Replan(next.settings.Plan()); {
	case errors.Is(err, nft.ErrUnknown):
		// Whichever division the kernel has, the share stays closed until it is known.
		if r.unconfirmed = &next; firstTry {
			r.log.Error("cannot read the new division back from the kernel; the share stays closed meanwhile", "err", err)
		}
		return nil
	case err != nil:
		r.recordFailure(next.shape, err)
		return r.protocol.Release(ctx)
	}
	r.adoptDivision(next)
	return r.protocol.Restart(ctx, next.shape)
}

// adoptDivision publishes the division that the kernel has changed to.
func (r *Follower) adoptDivision(next derivation) {
	r.active, r.desired, r.activeCoversDesired, r.changeFailure = next, next, true, failure{}
	r.current.Store(next.settings)
	r.logServices(next.settings.Services)
	r.log.Info("changed the share's division to fit the virtual services", "services", len(next.settings.Services))
}

// recordFailure records that a change failed, and when to try again.
func (r *Follower) recordFailure(shape uint64, err error) {
	last, wait := &r.changeFailure, minRetryDelay
	if shape == r.active.shape {
		last = &r.cleanupFailure
	}
	if last.shape == shape {
		wait = min(2*last.delay, maxRetryDelay)
	}
	err = fmt.Errorf("cannot apply the division that the virtual services require: %w; retrying in %v", err, wait)
	*last = failure{shape, time.Now().Add(wait), wait, err}
	r.setObstacle(err.Error())
}

// recentFailure returns the kernel's last error for a shape, until a retry is due.
func (r *Follower) recentFailure(shape uint64) error {
	return cmp.Or(r.changeFailure.errorFor(shape), r.cleanupFailure.errorFor(shape))
}

func readErrorText(err error) string { return "cannot read the virtual services: " + err.Error() }

// findObstacle returns what keeps the directors from dividing by the wanted shape, or "".
func (r *Follower) findObstacle(wanted uint64, frozen, cut bool) string {
	if err := r.recentFailure(wanted); err != nil {
		return err.Error()
	}
	switch differs := r.directorsNotWanting(settings.ShapeText(wanted)); {
	case len(differs) > 0:
		return "the virtual services of " + strings.Join(differs, ", ") + " require another division; configure the same services and share.gather on all directors"
	case wanted == r.active.shape:
	case frozen:
		return "the virtual services require another division, but planned moves are stopped; run 'saru unfreeze'"
	case cut:
		return "the virtual services require another division, but not all nodes hear each other"
	}
	return ""
}

// setObstacle records the obstacle to a new division, and logs a new one.
func (r *Follower) setObstacle(why string) {
	if why != "" && why != r.Obstacle() {
		r.log.Warn("keeping the share's division", "why", why)
	}
	r.lastObstacle.Store(&why)
}

// IsChanging reports whether the kernel still serves established flows by two divisions. It may
// be called on nil.
func (r *Follower) IsChanging() bool { return r != nil && r.changing.Load() }

// Obstacle returns the obstacle to a new division, or "". It may be called on nil.
func (r *Follower) Obstacle() string {
	if r == nil || r.lastObstacle.Load() == nil {
		return ""
	}
	return *r.lastObstacle.Load()
}
