package redivide

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"saru/internal/director/gossip"
	"saru/internal/director/services"
	"saru/internal/director/settings"
	"saru/ipvs"
	"saru/partition"
	"saru/partition/nft"
)

const (
	// servicesLogged is how many services are named in the log at each change.
	servicesLogged = 20
	// After another division was refused the share stays as it is for
	// divideAgain, and twice as long each further time: each try closes it.
	divideAgain     = 2 * time.Second
	divideAgainMost = 5 * time.Minute
)

// A Protocol closes the share and rejoins the cluster. *engine.Engine is one.
type Protocol interface {
	Leaving() bool
	Frozen(ctx context.Context) (bool, error)
	Hold(ctx context.Context) error
	Release(ctx context.Context) error
	Restart(ctx context.Context, shape uint64) error
}

// A Follower changes the share's division when the services in IPVS require it. A
// bucket then stands for other packets, so directors with different shapes must not
// serve at once. A director waits until all want the same shape. Then it closes,
// replaces its table, and joins like a new director.
type Follower struct {
	current  *atomic.Pointer[settings.Share]
	protocol Protocol
	log      *slog.Logger
	read     func() ([]services.Virtual, error)
	replan   func(partition.Plan) error
	want     func(shape string)          // announces it by gossip
	differ   func(shape string) []string // the directors that want another
	stuck    *settings.Share             // a change that closed the share and could not be made: it is made first
	asked    asked                       // as last read
	now      asked                       // the current division, with all real servers' ports that it covers
	covered  bool                        // now also covers asked
	refused  refusal                     // by the kernel
	mu       sync.Mutex
	differs  []string // directors whose services ask for another shape
	frozen   bool     // planned moves are stopped, and the services ask for another shape
	broken   error    // why the services could not be read, or the share not be divided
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

// An asked is a list of services with the division that it requires.
type asked struct {
	services []services.Virtual
	settings *settings.Share
	shape    uint64
}

// follow derives the division from the services. It skips unchanged services: there may
// be thousands, and they are read each second.
func (r *Follower) follow(all []services.Virtual) {
	is := r.current.Load()
	if r.now.settings != is { // the share was divided as last asked
		r.now, r.covered = asked{r.asked.services, is, is.Shape()}, true
	}
	same := func(a, b services.Virtual) bool { return a.Service == b.Service && slices.Equal(a.Ports, b.Ports) }
	if r.asked.settings != nil && slices.EqualFunc(all, r.asked.services, same) {
		return
	}
	next := services.Divide(is, all)
	r.asked = asked{all, next, next.Shape()}
	if r.asked.shape == r.now.shape {
		r.now.services, r.covered = all, true
		return
	}
	all = withPortsOf(all, r.now.services)
	if r.covered = is.Inside != nil && services.Divide(is, all).Shape() == r.now.shape; r.covered {
		r.now.services = all
	}
}

// wanted returns the shape that this director asks the others for.
//
// Under LVS-NAT the shape contains the real servers' ports. Health checkers remove real
// servers and add them again, which must not close the share. So the shape stays while
// only ports have gone. A director that starts meanwhile cannot know these ports and asks
// for the shape without them. Then all give them up, or it could not join.
func (r *Follower) wanted() uint64 {
	if !r.covered || r.asked.shape == r.now.shape {
		return r.asked.shape
	}
	notAsked := r.differ(settings.ShapeText(r.asked.shape))
	for _, name := range r.differ(settings.ShapeText(r.now.shape)) {
		if !slices.Contains(notAsked, name) {
			return r.asked.shape
		}
	}
	return r.now.shape
}

// withPortsOf returns all, each with the real servers' ports that it had earlier, too.
func withPortsOf(all, earlier []services.Virtual) []services.Virtual {
	key := func(v services.Virtual) ipvs.Service {
		return ipvs.Service{Family: v.Family, Protocol: v.Protocol, Addr: v.Addr, FWMark: v.FWMark}
	}
	had := map[ipvs.Service][]uint16{}
	for _, v := range earlier {
		had[key(v)] = v.Ports
	}
	all = slices.Clone(all)
	for i, v := range all {
		ports := slices.Concat(v.Ports, had[key(v)])
		slices.Sort(ports)
		all[i].Ports = slices.Compact(ports)
	}
	return all
}

// New reads the services once, and stores the settings that they require in
// current. Run keeps current up to date.
func New(log *slog.Logger, current *atomic.Pointer[settings.Share], read func() ([]services.Virtual, error)) *Follower {
	r := &Follower{current: current, log: log, read: read}
	all, err := read()
	if err != nil {
		r.note(nil, false, unread(err))
		return r
	}
	s := services.Divide(current.Load(), all)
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

// Run watches the services until ctx ends. replan replaces the kernel's table.
func (r *Follower) Run(ctx context.Context, p Protocol, peers *gossip.Node, replan func(partition.Plan) error) error {
	r.protocol, r.want, r.differ, r.replan = p, peers.Want, peers.WantOther, replan
	tick := time.NewTicker(services.ReadEvery)
	defer tick.Stop()
	for {
		if err := r.look(ctx); err != nil && ctx.Err() == nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// look reads the services and announces the shape that they require. It changes to that
// shape when all directors want it.
func (r *Follower) look(ctx context.Context) error {
	if r.protocol.Leaving() {
		return nil // the share is being given away
	}
	if r.stuck != nil {
		return r.change(ctx, r.stuck)
	}
	services, err := r.read()
	if err != nil {
		r.note(nil, false, unread(err))
		return nil // the shape stays until they can be read
	}
	r.follow(services)
	wanted := r.wanted()
	shape := settings.ShapeText(wanted)
	r.want(shape)
	differs := r.differ(shape)
	frozen := false
	if wanted != r.now.shape {
		// All directors would rejoin. The first would get every bucket, and keep it
		// until the freeze ends.
		if frozen, err = r.protocol.Frozen(ctx); err != nil {
			return nil // only when ctx ended
		}
	}
	refused := r.refused.of(wanted)
	r.note(differs, frozen, refused)
	if wanted == r.now.shape || len(differs) > 0 || frozen || refused != nil {
		return nil
	}
	return r.change(ctx, r.asked.settings)
}

func unread(err error) error { return fmt.Errorf("cannot read the virtual services: %w", err) }

// note records the obstacles to a new division, and logs new ones.
func (r *Follower) note(differs []string, frozen bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if frozen && !r.frozen {
		r.log.Warn("the virtual services require another division of the share; waiting for 'saru unfreeze'")
	}
	if !slices.Equal(r.differs, differs) && len(differs) > 0 {
		r.log.Warn("other directors have different virtual services; keeping the share's division until they match", "directors", differs)
	}
	if err != nil && r.broken == nil {
		r.log.Warn("cannot change the share's division", "err", err)
	}
	r.differs, r.frozen, r.broken = differs, frozen, err
}

// Why returns the obstacle to a new division, or "". It may be called on nil.
func (r *Follower) Why() string {
	if r == nil {
		return ""
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.broken != nil:
		return r.broken.Error()
	case len(r.differs) > 0:
		return "the virtual services of " + strings.Join(r.differs, ", ") + " require another division; configure the same services on all directors"
	case r.frozen:
		return "the virtual services require another division, but planned moves are stopped; run 'saru unfreeze'"
	}
	return ""
}

// change closes the share, replaces the table and rejoins.
func (r *Follower) change(ctx context.Context, next *settings.Share) error {
	start := time.Now()
	r.log.Info("closing the share to change its division")
	if err := r.protocol.Hold(ctx); err != nil {
		if ctx.Err() != nil {
			return nil
		}
		return r.refuse(ctx, next, fmt.Errorf("the share did not close: %w", err))
	}
	known := r.stuck == nil
	r.stuck = nil
	if err := r.replan(next.Plan()); errors.Is(err, nft.ErrUnknown) {
		// Whichever division the kernel has, the share stays closed until it
		// is known.
		r.stuck = next
		if known {
			r.log.Error("cannot read the new division back from the kernel; the share stays closed meanwhile", "err", err)
		}
		return nil
	} else if err != nil {
		return r.refuse(ctx, next, err)
	}
	r.refused = refusal{}
	r.current.Store(next)
	r.logServices(next.Services)
	err := r.protocol.Restart(ctx, next.Shape())
	r.log.Info("changed the share's division to fit the virtual services", "took", time.Since(start), "services", len(next.Services))
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// refuse opens the share again as it was, and lets it be for a while.
func (r *Follower) refuse(ctx context.Context, next *settings.Share, err error) error {
	wait, shape := divideAgain, next.Shape()
	if r.refused.shape == shape {
		wait = min(2*r.refused.wait, divideAgainMost)
	}
	err = fmt.Errorf("cannot apply the division that the virtual services require: %w; retrying in %v", err, wait)
	r.refused = refusal{shape, time.Now().Add(wait), wait, err}
	r.note(nil, false, err)
	return r.protocol.Release(ctx)
}
