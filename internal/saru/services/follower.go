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
	// servicesLogged is how many services are named in the log at each change.
	servicesLogged = 20
	// After another division was refused the share stays as it is for
	// divideAgain, and twice as long each further time.
	divideAgain     = 2 * time.Second
	divideAgainMost = 5 * time.Minute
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

// A Kernel has the two ways to give a share's rules another division.
type Kernel struct {
	Prepare func(ctx context.Context, from, to partition.Plan) error // beside the current one
	Replan  func(partition.Plan) error                               // instead of it, while the share is closed
}

// A Follower changes the share's division when the services in IPVS require it.
type Follower struct {
	current  *atomic.Pointer[settings.Share]
	protocol Protocol
	kernel   Kernel
	log      *slog.Logger
	read     func() ([]Virtual, error)
	want     func(shape string)          // announces it by gossip
	differ   func(shape string) []string // the directors that want another

	asked   asked   // as last read
	now     asked   // the current division, with all real servers' ports that it covers
	covered bool    // now also covers asked
	loaded  *asked  // last prepared; nil once the kernel has one division only
	offered bool    // the protocol had loaded as its next division
	stuck   *asked  // a change that closed the share and could not be made: it is made first
	refused refusal // of another division
	unended refusal // of the current division alone, which ends a change

	gather   atomic.Pointer[settings.Gather] // nil until a reload changes it
	why      atomic.Pointer[string]          // see Why
	changing atomic.Bool
}

// A refusal records a failed change of the division.
type refusal struct {
	shape uint64
	until time.Time // when to try again
	wait  time.Duration
	err   error
}

// of returns the last error for a shape, until a retry is due.
func (f *refusal) of(shape uint64) error {
	if f.shape == shape && time.Now().Before(f.until) {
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
		r.now = asked{nil, current.Load(), current.Load().Shape()}
		r.note(unread(err))
		return r
	}
	s := Divide(current.Load(), all)
	current.Store(s)
	r.now = asked{all, s, s.Shape()}
	r.logServices(s.Services)
	return r
}

// logServices logs how services are divided, the first of them if there are many.
func (r *Follower) logServices(services []partition.Service) {
	for i, s := range services {
		if i == servicesLogged {
			r.log.Info("more services have their own division; 'saru status' lists them", "services", len(services)-i)
			break
		}
		r.log.Info("service has its own division", "service", s.String(), "by", s.Division.String(), "why", s.Why)
	}
}

// Run follows the services until ctx ends. changed is Reader.Changed.
func (r *Follower) Run(ctx context.Context, p Protocol, peers *gossip.Node, k Kernel, changed func() <-chan struct{}) error {
	r.protocol, r.want, r.differ, r.kernel = p, peers.Want, peers.WantOther, k
	tick := time.NewTicker(ReadEvery)
	defer tick.Stop()
	for {
		edited := changed()
		if err := r.look(ctx); err != nil && ctx.Err() == nil {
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

// look catches up with the protocol, reads the services, and pursues the shape that they
// require.
func (r *Follower) look(ctx context.Context) error {
	is, err := r.protocol.Division(ctx)
	if err != nil {
		return err
	}
	if is.UnderWay {
		r.changing.Store(true)
	}
	if is.Shape != r.now.shape && r.loaded != nil {
		r.adopt(*r.loaded)
	} else if r.offered && is.Next == 0 {
		r.refuse(r.loaded.shape, errReverted) // each try refuses some flows
	}
	r.offered = is.Next != 0
	if r.protocol.Leaving() {
		return nil // the share is being given away
	}
	if r.stuck != nil {
		return r.changeClosed(ctx, *r.stuck)
	}
	all, err := r.read()
	if err != nil {
		r.note(unread(err))
		return r.prepare(ctx, is, r.now) // the shape stays until they can be read
	}
	r.follow(all)
	wanted := r.wanted()
	r.want(settings.ShapeText(wanted))
	frozen, err := r.protocol.Frozen(ctx)
	if err != nil {
		return err
	}
	why := r.obstacle(wanted, frozen, is.Cut && is.Rigid == "")
	r.note(why)
	switch {
	case wanted != r.now.shape && is.Rigid == "" && r.refusal(wanted) == nil:
		return r.prepare(ctx, is, r.asked) // the protocol waits for the other directors
	case wanted == r.now.shape || why != "" || r.loaded != nil:
		return r.prepare(ctx, is, r.now)
	}
	r.log.Warn("closing the share to change its division; upgrade the older node to avoid that", "node", is.Rigid)
	return r.changeClosed(ctx, r.asked)
}

// prepare makes next the division that the kernel has beside the current one, and offers it
// to the protocol. If next is the current one, the kernel forgets any other.
func (r *Follower) prepare(ctx context.Context, is membership.Division, next asked) error {
	stays := next.shape == r.now.shape
	if stays && r.loaded == nil || is.Next == next.shape {
		return nil
	}
	if free, err := r.protocol.Withdraw(ctx, r.now.shape); !free {
		return err
	}
	if r.offered = false; r.refusal(next.shape) != nil {
		return nil
	}
	r.loaded = &next
	if err := r.kernel.Prepare(ctx, r.now.settings.Plan(), next.settings.Plan()); err != nil {
		if ctx.Err() == nil {
			r.refuse(next.shape, err)
		}
		return nil
	}
	r.changing.Store(false)
	if stays {
		r.loaded, r.unended = nil, refusal{}
		return nil
	}
	r.offered = true
	return r.protocol.Prepared(ctx, next.shape)
}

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

// adopt publishes the division that the kernel has changed to.
func (r *Follower) adopt(next asked) {
	r.now, r.asked, r.covered, r.refused = next, next, true, refusal{}
	r.current.Store(next.settings)
	r.logServices(next.settings.Services)
	r.log.Info("changed the share's division to fit the virtual services", "services", len(next.settings.Services))
}

// refuse records that a change failed, and when to try again.
func (r *Follower) refuse(shape uint64, err error) {
	last, wait := &r.refused, divideAgain
	if shape == r.now.shape {
		last = &r.unended
	}
	if last.shape == shape {
		wait = min(2*last.wait, divideAgainMost)
	}
	err = fmt.Errorf("cannot apply the division that the virtual services require: %w; retrying in %v", err, wait)
	*last = refusal{shape, time.Now().Add(wait), wait, err}
	r.note(err.Error())
}

// refusal returns the kernel's last error for a shape, until a retry is due.
func (r *Follower) refusal(shape uint64) error {
	return cmp.Or(r.refused.of(shape), r.unended.of(shape))
}

func unread(err error) string { return "cannot read the virtual services: " + err.Error() }

// obstacle returns what keeps the directors from dividing by the wanted shape, or "".
func (r *Follower) obstacle(wanted uint64, frozen, cut bool) string {
	if err := r.refusal(wanted); err != nil {
		return err.Error()
	}
	switch differs := r.differ(settings.ShapeText(wanted)); {
	case len(differs) > 0:
		return "the virtual services of " + strings.Join(differs, ", ") + " require another division; configure the same services and share.gather on all directors"
	case wanted == r.now.shape:
	case frozen:
		return "the virtual services require another division, but planned moves are stopped; run 'saru unfreeze'"
	case cut:
		return "the virtual services require another division, but not all nodes hear each other"
	}
	return ""
}

// note records the obstacle to a new division, and logs a new one.
func (r *Follower) note(why string) {
	if why != "" && why != r.Why() {
		r.log.Warn("keeping the share's division", "why", why)
	}
	r.why.Store(&why)
}

// Changing reports whether the kernel still serves established flows by two divisions. It may
// be called on nil.
func (r *Follower) Changing() bool { return r != nil && r.changing.Load() }

// Why returns the obstacle to a new division, or "". It may be called on nil.
func (r *Follower) Why() string {
	if r == nil || r.why.Load() == nil {
		return ""
	}
	return *r.why.Load()
}
