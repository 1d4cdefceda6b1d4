package engine

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"saru/internal/eventlog"
	"saru/internal/task"
	"saru/membership"
	"saru/partition"
)

// An applier writes the bucket sets to the kernel for the engine. It may block on
// other programs' transactions, which the engine must not. It is a task.
type applier struct {
	log    *slog.Logger
	filter Filter
	// suppressesResets is set if IPVS serves the share.
	suppressesResets bool
	engineLink
	requests chan applyRequest
	calls    chan func()
	// verifyNow is the channel of KernelFilter.Alarm.
	verifyNow chan struct{}
	// applied has the buckets that the kernel admits, as last read back.
	applied admittedBuckets
	// givenAway has the lingering buckets, in which resets are suppressed.
	givenAway partition.Set
	// loggedErrors has the messages that were logged since the last successful change.
	loggedErrors map[string]bool
	ready        chan struct{}

	// filterResets counts the replacements of the filter. Only the engine's turns use it.
	filterResets uint64
}

// An engineLink is all that an applier knows of its engine.
type engineLink struct {
	events       *eventlog.Log
	tickInterval time.Duration
	post         func(context.Context, func(c *membership.Core, now time.Duration))
}

type applyRequest struct{ open, established, gained partition.Set }

func newApplier(log *slog.Logger, f Filter, suppressesResets bool, link engineLink) *applier {
	return &applier{
		log: log, filter: f, suppressesResets: suppressesResets, engineLink: link,
		requests: make(chan applyRequest, 1), verifyNow: make(chan struct{}, 1), ready: make(chan struct{}),
		calls: make(chan func()), loggedErrors: map[string]bool{},
	}
}

// requestChange requests one change. It never blocks, because the core requests one at a
// time.
func (a *applier) requestChange(r applyRequest) { a.requests <- r }

// verifySoon asks the reconciler to check the filter now.
func (a *applier) verifySoon() {
	task.Wake(a.verifyNow)
}

// runBetweenChanges calls f on the applier's goroutine, and returns its error.
func (a *applier) runBetweenChanges(ctx context.Context, f func() error) error {
	done := make(chan error, 1)
	select {
	case a.calls <- func() { done <- f() }:
		return <-done
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Ready is closed when requests are served.
func (a *applier) Ready() <-chan struct{} { return a.ready }

func (a *applier) String() string { return "filter" }

// Run serves until ctx ends.
func (a *applier) Run(ctx context.Context) error {
	close(a.ready)
	for {
		select {
		case <-ctx.Done():
			return nil
		case r := <-a.requests:
			admitted, err := a.applyChange(r)
			if err != nil {
				// Pause, because the core retries as soon as it has the answer.
				task.Pause(ctx, a.tickInterval)
			}
			known := !errors.Is(err, ErrFilterUnknown)
			a.post(ctx, func(c *membership.Core, now time.Duration) {
				c.Applied(now, admitted.open, admitted.established, known)
			})
			a.allowResets()
		case f := <-a.calls:
			f()
		}
	}
}

// logOnce logs an error once, not at each retry.
func (a *applier) logOnce(log func(string, ...any), message string, err error) {
	if !a.loggedErrors[message] {
		a.loggedErrors[message] = true
		log(message, "err", err)
	}
}

// applyChange applies one request, and returns the buckets that the kernel admits afterwards.
// After ErrFilterUnknown these are unknown. After any other error nothing has changed.
func (a *applier) applyChange(r applyRequest) (admitted admittedBuckets, err error) {
	a.suppressResets(r)
	start := time.Now()
	want := admittedBuckets{r.open, r.established}
	err = a.filter.Apply(want.open, want.established)
	a.log.Debug("share", "open", r.open, "rest", r.established, "took", time.Since(start), "err", err)
	switch {
	case err == nil:
		a.applied = want
		clear(a.loggedErrors)
		return a.applied, nil
	case errors.Is(err, ErrFilterGone):
		return a.resetFilter(err)
	case errors.Is(err, ErrFilterUnknown):
		a.logOnce(a.log.Error, "cannot read the share back from the kernel; the lease is not renewed meanwhile", err)
		return admittedBuckets{}, err
	}
	a.logOnce(a.log.Error, "the kernel refused a change of the share; retrying", err)
	return a.applied, err
}

// resetFilter replaces a filter that another program changed with a closed one. Its error
// wraps ErrFilterUnknown.
func (a *applier) resetFilter(why error) (admitted admittedBuckets, err error) {
	if err := a.filter.Reset(); err != nil {
		a.logOnce(a.log.Error, "cannot replace "+a.filter.Description()+" that another program changed", err)
		return admittedBuckets{}, fmt.Errorf("%w: %w", ErrFilterUnknown, err)
	}
	a.log.Warn("replaced "+a.filter.Description()+" that another program changed; the share reopens with the next lease", "why", why)
	a.events.Note(eventlog.KindPacketFilter, "another program changed %s (%v); the share is closed until the next lease", a.filter.Description(), why)
	a.applied = admittedBuckets{}
	return a.applied, nil
}
