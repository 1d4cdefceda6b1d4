package director

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"saru/conntable"
	"saru/ipvs"
	"saru/partition"
	"saru/partition/nft"
)

const (
	// readServicesEvery is how often IPVS is asked for its services.
	readServicesEvery = time.Second
	// closedWithin bounds how long a share may take to close for another shape.
	closedWithin = 30 * time.Second
	// servicesTold is how many services are named in the log at each change.
	servicesTold = 20
	// After another division was refused the share stays as it is for
	// divideAgain, and twice as long each further time: each try closes it.
	divideAgain     = 2 * time.Second
	divideAgainMost = 5 * time.Minute
)

// A reshaper changes the share's division when the services in IPVS require it. A
// bucket then stands for other packets, so directors with different shapes must not
// serve at once. A director waits until all want the same shape. Then it closes,
// replaces its table, and joins like a new director.
type reshaper struct {
	d       *daemon
	log     *slog.Logger
	read    func() ([]offered, error)
	replan  func(partition.Plan) error
	want    func(shape string)          // tells the others
	differ  func(shape string) []string // the directors that want another
	stuck   *Settings                   // a change that closed the share and could not be made: it is made first
	asked   asked                       // as last read
	now     asked                       // what the share is divided by, with all real servers' ports that it provides for
	covered bool                        // now serves what is asked, too
	refused refusal                     // by the kernel
	mu      sync.Mutex
	differs []string // directors whose services ask for another shape
	frozen  bool     // planned moves are stopped, and the services ask for another shape
	broken  error    // why the services could not be read, or the share not be divided
}

// A refusal is of what cannot be done now: to divide the share as asked.
type refusal struct {
	shape uint64
	until time.Time // when to try again
	wait  time.Duration
	err   error
}

// of returns what stands against a shape.
func (f *refusal) of(shape uint64) error {
	if f.shape == shape && time.Now().Before(f.until) {
		return f.err
	}
	return nil
}

// An asked is what some services ask for.
type asked struct {
	services []offered
	settings *Settings
	shape    uint64
}

// follow works out what the services ask for, unless they are as they were:
// there may be thousands, and they are read each second.
func (r *reshaper) follow(services []offered) {
	is := r.d.current()
	if r.now.settings != is { // the share was divided as last asked
		r.now, r.covered = asked{r.asked.services, is, is.Shape()}, true
	}
	same := func(a, b offered) bool { return a.Service == b.Service && slices.Equal(a.ports, b.ports) }
	if r.asked.settings != nil && slices.EqualFunc(services, r.asked.services, same) {
		return
	}
	next := is.follow(services)
	r.asked = asked{services, next, next.Shape()}
	if r.asked.shape == r.now.shape {
		r.now.services, r.covered = services, true
		return
	}
	services = withPortsOf(services, r.now.services)
	if r.covered = is.Inside != nil && is.follow(services).Shape() == r.now.shape; r.covered {
		r.now.services = services
	}
}

// wanted returns the shape that this director asks the others for.
//
// Under LVS-NAT the shape contains the real servers' ports. Health checkers remove real
// servers and add them again, which must not close the share. So the shape stays while
// only ports have gone. A director that starts meanwhile cannot know these ports and asks
// for the shape without them. Then all give them up, or it could not join.
func (r *reshaper) wanted() uint64 {
	if !r.covered || r.asked.shape == r.now.shape {
		return r.asked.shape
	}
	notAsked := r.differ(shapeText(r.asked.shape))
	for _, name := range r.differ(shapeText(r.now.shape)) {
		if !slices.Contains(notAsked, name) {
			return r.asked.shape
		}
	}
	return r.now.shape
}

// withPortsOf returns services, each with the real servers' ports that it had earlier, too.
func withPortsOf(services, earlier []offered) []offered {
	key := func(v offered) ipvs.Service {
		return ipvs.Service{Family: v.Family, Protocol: v.Protocol, Addr: v.Addr, FWMark: v.FWMark}
	}
	had := map[ipvs.Service][]uint16{}
	for _, v := range earlier {
		had[key(v)] = v.ports
	}
	services = slices.Clone(services)
	for i, v := range services {
		ports := slices.Concat(v.ports, had[key(v)])
		slices.Sort(ports)
		services[i].ports = slices.Compact(ports)
	}
	return services
}

// readServices asks the kernel: for real servers' ports too if those matter.
func readServices(ports bool) (all []offered, err error) {
	c, err := ipvs.Dial()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	services, err := c.Services()
	if err != nil {
		return nil, err
	}
	for _, s := range services {
		v := offered{Service: s}
		if ports {
			dests, err := c.Dests(s)
			if err != nil {
				return nil, err
			}
			for _, d := range dests {
				if d.Forward&conntable.FlagFwdMask == conntable.FlagFwdMasq {
					v.ports = append(v.ports, d.Addr.Port())
				}
			}
			slices.Sort(v.ports)
			v.ports = slices.Compact(v.ports)
		}
		all = append(all, v)
	}
	return all, nil
}

// watchServices reads the services that the share is divided by from the
// start, and has them watched.
func (d *daemon) watchServices() {
	d.shape.Store(d.settings)
	if !d.settings.IPVS || len(d.settings.VIPs) == 0 {
		return
	}
	d.reshaper = &reshaper{d: d, log: d.log, read: d.ipvs.services}
	d.reshaper.want = func(shape string) { d.gossip.want(shape) }
	d.reshaper.differ = func(shape string) []string { return d.gossip.wantOther(shape) }
	services, err := d.reshaper.read()
	if err != nil {
		d.reshaper.note(nil, false, unread(err))
		return
	}
	s := d.settings.follow(services)
	d.shape.Store(s)
	d.reshaper.now = asked{services, s, s.Shape()}
	d.reshaper.tell(s.Services)
}

// tell logs how services are divided, the first of them if there are many.
func (r *reshaper) tell(services []partition.Service) {
	for i, s := range services {
		if i == servicesTold {
			r.log.Info("more services have their own division; 'saru status' lists them", "services", len(services)-i)
			break
		}
		r.log.Info("service has its own division", "service", s.String(), "by", s.Division.String(), "why", s.Why)
	}
}

// Run watches the services until ctx ends.
func (r *reshaper) Run(ctx context.Context) error {
	tick := time.NewTicker(readServicesEvery)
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

// look reads the services, tells what shape they ask for, and changes to it
// when all others ask for it too.
func (r *reshaper) look(ctx context.Context) error {
	if r.d.engine.leave.Err() != nil {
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
	shape := shapeText(wanted)
	r.want(shape)
	differs := r.differ(shape)
	frozen := false
	if wanted != r.now.shape {
		// All directors would begin anew, and who is first would get the share
		// of all others for as long as nothing may move.
		if err := r.d.engine.ask(ctx, func(time.Duration) { frozen = r.d.engine.core.Frozen() }); err != nil {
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

func unread(err error) error { return fmt.Errorf("the virtual services cannot be read: %w", err) }

// note keeps for people what stands against another division, and logs what is
// new of it.
func (r *reshaper) note(differs []string, frozen bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if frozen && !r.frozen {
		r.log.Warn("the virtual services ask for another division of the share, which stays as it is until 'saru unfreeze'")
	}
	if !slices.Equal(r.differs, differs) && len(differs) > 0 {
		r.log.Warn("other directors' virtual services ask for another division of the share, which stays as it is until all are alike", "directors", differs)
	}
	if err != nil && r.broken == nil {
		r.log.Warn("cannot change the share's division", "err", err)
	}
	r.differs, r.frozen, r.broken = differs, frozen, err
}

// why says what keeps the shape from following the services, or "".
func (r *reshaper) why() string {
	if r == nil {
		return ""
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.broken != nil:
		return r.broken.Error()
	case len(r.differs) > 0:
		return "the virtual services of " + strings.Join(r.differs, ", ") + " ask for another division; make them alike"
	case r.frozen:
		return "the virtual services ask for another division, and planned moves are stopped; 'saru unfreeze' lets it follow"
	}
	return ""
}

// change closes, replaces the table and begins anew.
func (r *reshaper) change(ctx context.Context, next *Settings) error {
	start := time.Now()
	r.log.Info("closing, to divide the share as the virtual services ask")
	e := r.d.engine
	if err := e.hold(ctx); err != nil {
		if ctx.Err() != nil {
			return nil
		}
		return r.refuse(ctx, next, fmt.Errorf("it did not close: %w", err))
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
	r.d.shape.Store(next)
	r.tell(next.Services)
	shape := next.Shape()
	err := e.ask(ctx, func(now time.Duration) { e.rebirth(now, shape) })
	r.log.Info("changed the share's division to fit the virtual services", "took", time.Since(start), "services", len(next.Services))
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// refuse opens the share again as it was, and lets it be for a while.
func (r *reshaper) refuse(ctx context.Context, next *Settings, err error) error {
	wait, shape := divideAgain, next.Shape()
	if r.refused.shape == shape {
		wait = min(2*r.refused.wait, divideAgainMost)
	}
	err = fmt.Errorf("the virtual services ask for another division, which failed: %w; it is tried again after %v", err, wait)
	r.refused = refusal{shape, time.Now().Add(wait), wait, err}
	r.note(nil, false, err)
	return r.d.engine.ask(ctx, func(now time.Duration) { r.d.engine.release(now) })
}

// setLink records whether something works that the share cannot serve without: an
// interface or a table. The share is closed while one of them fails, or while it is
// held.
func (e *Engine) setLink(now time.Duration, name string, up bool) {
	if up {
		delete(e.noLink, name)
	} else {
		e.noLink[name] = true
	}
	if !e.held {
		e.core.SetLink(now, len(e.noLink) == 0)
	}
}

var errNotClosed = fmt.Errorf("buckets are still open after %v", closedWithin)

// hold closes the share, and returns when the kernel has.
func (e *Engine) hold(ctx context.Context) error {
	limit := time.Now().Add(closedWithin)
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for {
		closed := false
		err := e.ask(ctx, func(now time.Duration) {
			if !e.held {
				e.held = true
				e.core.SetLink(now, false)
				return
			}
			closed = e.core.Closed()
		})
		switch {
		case err != nil:
			return err
		case closed:
			return nil
		case time.Now().After(limit):
			return errNotClosed
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// release ends hold.
func (e *Engine) release(now time.Duration) {
	e.held = false
	e.core.SetLink(now, len(e.noLink) == 0)
}

// rebirth begins a new life with another shape, of which nothing is open.
func (e *Engine) rebirth(now time.Duration, shape uint64) {
	own := e.core.Snapshot(now)
	e.lives += own.N
	e.config.Incarnation, e.config.Shape = newIncarnation(), shape
	e.config.Weight = uint16(own.Members[0].Weight) // it may have been changed since
	e.core = e.core.Successor(e.config, now)
	e.release(now)
	if e.leave.Err() != nil {
		e.core.Leave(now)
	}
}

func shapeText(shape uint64) string { return fmt.Sprintf("%016x", shape) }
