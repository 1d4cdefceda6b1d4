package engine

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"saru/internal/eventlog"
	"saru/internal/saru/settings"
	"saru/internal/task"
	"saru/membership"
	"saru/partition"
)

const (
	// settleFor is how long unknown connections of a gained bucket get no reset. Their
	// state may still arrive.
	settleFor = 5 * time.Second
	// givenFor is longer than a bucket that was given away lingers here.
	givenFor = membership.DefaultLingerMax + 5*time.Second
)

// An applier writes the bucket sets to the kernel for the engine. It may block on
// other programs' transactions, which the engine must not. It is a task.
type applier struct {
	log      *slog.Logger
	filter   Filter
	backstop bool
	feedback
	requests chan applyRequest
	calls    chan func()
	verify   chan struct{}   // the alarm of Table
	was      admittedBuckets // as last read back
	given    partition.Set   // buckets given away, whose unknown connections are silenced
	said     map[string]bool // errors logged since the last successful change
	up       chan struct{}

	resets uint64 // owned by the engine
}

// feedback is all that an applier knows of its engine.
type feedback struct {
	events   *eventlog.Log
	interval time.Duration // between two ticks
	post     func(context.Context, func(c *membership.Core, now time.Duration))
}

type applyRequest struct{ open, rest, gained partition.Set }

func newApplier(log *slog.Logger, f Filter, backstop bool, to feedback) *applier {
	return &applier{
		log: log, filter: f, backstop: backstop, feedback: to,
		requests: make(chan applyRequest, 1), verify: make(chan struct{}, 1), up: make(chan struct{}),
		calls: make(chan func()), said: map[string]bool{},
	}
}

// apply requests one change. It never blocks, because the core requests one at a
// time.
func (a *applier) apply(r applyRequest) { a.requests <- r }

// verifySoon asks the keeper to check the table now.
func (a *applier) verifySoon() {
	task.Wake(a.verify)
}

// between calls f between two changes, and returns its error.
func (a *applier) between(ctx context.Context, f func() error) error {
	done := make(chan error, 1)
	select {
	case a.calls <- func() { done <- f() }:
		return <-done
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Ready is closed when requests are served.
func (a *applier) Ready() <-chan struct{} { return a.up }

func (a *applier) String() string { return "filter" }

// Run serves until ctx ends.
func (a *applier) Run(ctx context.Context) error {
	close(a.up)
	for {
		select {
		case <-ctx.Done():
			return nil
		case r := <-a.requests:
			is, err := a.change(r)
			if err != nil {
				// Pause, because the core retries as soon as it has the answer.
				task.Pause(ctx, a.interval)
			}
			known := !errors.Is(err, ErrFilterUnknown)
			a.post(ctx, func(c *membership.Core, now time.Duration) { c.Applied(now, is.open, is.established, known) })
			a.unsettle()
		case f := <-a.calls:
			f()
		}
	}
}

// complain logs an error once, not at each retry.
func (a *applier) complain(log func(string, ...any), what string, err error) {
	if !a.said[what] {
		a.said[what] = true
		log(what, "err", err)
	}
}

// change applies one request, and returns the buckets that the kernel admits
// afterwards. After ErrFilterUnknown they are unknown. After any other error nothing
// has changed.
func (a *applier) change(r applyRequest) (is admittedBuckets, err error) {
	a.settle(r)
	start := time.Now()
	want := admittedBuckets{r.open, r.rest}
	err = a.filter.Apply(want.open, want.established)
	a.log.Debug("share", "open", r.open, "rest", r.rest, "took", time.Since(start), "err", err)
	switch {
	case err == nil:
		a.was = want
		clear(a.said)
		return a.was, nil
	case errors.Is(err, ErrFilterGone):
		return a.reset(err)
	case errors.Is(err, ErrFilterUnknown):
		a.complain(a.log.Error, "cannot read the share back from the kernel; the lease is not renewed meanwhile", err)
		return admittedBuckets{}, err
	}
	a.complain(a.log.Error, "the kernel refused a change of the share; retrying", err)
	return a.was, err
}

// settle suppresses resets of unknown connections, before the change takes effect.
//
// In gained buckets, syncd may still deliver a connection. That includes buckets
// gained only in rest: a handshake that began at the giver continues here.
//
// In buckets given away, new connections belong to the taker. The kernel remembers a
// limited number of them, and misses those whose first packet did not arrive here.
func (a *applier) settle(r applyRequest) {
	var moved, lapsed partition.Set
	if a.backstop {
		moved = r.rest.Minus(a.was.established).Minus(r.gained).Union(r.gained.Intersect(a.was.established))
		lapsed = r.gained.Minus(a.was.established)
	}
	given := a.was.open.Minus(r.open).Intersect(r.rest)
	a.given = a.given.Minus(r.open).Union(given)
	for _, f := range []struct {
		buckets partition.Set
		d       time.Duration
	}{{moved, settings.ResetDelayAfterMove}, {lapsed, settleFor}, {given, givenFor}} {
		if f.buckets.Empty() {
			continue
		}
		if err := a.filter.SuppressResets(&f.buckets, f.d); err != nil {
			a.complain(a.log.Warn, "cannot suppress resets while buckets move", err)
		}
	}
}

// unsettle allows resets again in buckets that have left completely. Packets that
// still arrive for them are for this host itself, which may be a real server.
func (a *applier) unsettle() {
	gone := a.given.Minus(a.was.established)
	if gone.Empty() {
		return
	}
	a.given = a.given.Minus(gone)
	if err := a.filter.SuppressResets(&gone, 0); err != nil {
		a.log.Warn("cannot allow resets again after a move; the suppression will expire", "err", err)
	}
}

// reset replaces a table that another program changed with a closed one. Its error
// wraps ErrFilterUnknown.
func (a *applier) reset(why error) (is admittedBuckets, err error) {
	if err := a.filter.Reset(); err != nil {
		a.complain(a.log.Error, "cannot replace "+a.filter.Description()+" that another program changed", err)
		return admittedBuckets{}, fmt.Errorf("%w: %w", ErrFilterUnknown, err)
	}
	a.log.Warn("replaced "+a.filter.Description()+" that another program changed; the share reopens with the next lease", "why", why)
	a.events.Note(eventlog.Filter, "another program changed %s (%v); the share is closed until the next lease", a.filter.Description(), why)
	a.was = admittedBuckets{}
	return a.was, nil
}
