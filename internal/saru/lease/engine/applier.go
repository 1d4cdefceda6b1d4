package engine

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"saru/internal/base/task"
	"saru/internal/daemon/eventlog"
	"saru/membership"
	"saru/partition"
)

// A bucketApplier is the task that tells the kernel's filter which buckets to admit. It has
// its own goroutine, because such a change may block on other programs' nftables transactions,
// and the engine must never block.
type bucketApplier struct {
	log    *slog.Logger
	filter Filter
	// suppressesTCPResets is set if IPVS serves the share. The filter then drops the host's
	// TCP resets in moving buckets, whose connections may still arrive from syncd.
	suppressesTCPResets bool
	// localResets is nil unless the directors keep their local connections. It then decides alone
	// where resets are suppressed.
	localResets *localResetSuppression
	applierEngineAccess
	requests    chan bucketChange
	queuedCalls chan func()
	// verifyRequests gets a value to have the filter in the kernel verified now.
	// RepairableFilter.Alarm returns it.
	verifyRequests chan struct{}
	// admitted has the buckets that the kernel admits, as last read back.
	admitted admittedBuckets
	// givenAwayBuckets has the buckets that went to another director, but whose established
	// flows are still admitted here. TCP resets are suppressed in them.
	givenAwayBuckets partition.Set
	// loggedErrors has the messages that were logged since the last successful change.
	loggedErrors map[string]bool
	ready        chan struct{}

	// filterReplacements counts the replacements of the filter. Only the engine's turns use it.
	filterReplacements uint64
}

// An applierEngineAccess holds the few parts of the engine that a bucketApplier uses.
type applierEngineAccess struct {
	events       *eventlog.Log
	tickInterval time.Duration
	queueCall    func(context.Context, func(c *membership.Core, now time.Duration))
}

type bucketChange struct{ newFlowBuckets, establishedFlowBuckets, gainedBuckets partition.Set }

func newApplier(log *slog.Logger, f Filter, suppressesResets bool, link applierEngineAccess) *bucketApplier {
	return &bucketApplier{
		log: log, filter: f, suppressesTCPResets: suppressesResets, applierEngineAccess: link,
		requests: make(chan bucketChange, 1), verifyRequests: make(chan struct{}, 1), ready: make(chan struct{}),
		queuedCalls: make(chan func()), loggedErrors: map[string]bool{},
	}
}

// requestChange queues a change of the admitted buckets. It never blocks, because
// membership.Core waits for the result of one change before it requests the next.
func (a *bucketApplier) requestChange(r bucketChange) { a.requests <- r }

// requestFilterCheck asks the reconciler to check the filter now.
func (a *bucketApplier) requestFilterCheck() {
	task.Wake(a.verifyRequests)
}

// runBetweenChanges calls f on the applier's goroutine, so that f cannot overlap with a change
// of buckets. It returns the error of f.
func (a *bucketApplier) runBetweenChanges(ctx context.Context, f func() error) error {
	done := make(chan error, 1)
	select {
	case a.queuedCalls <- func() { done <- f() }:
		return <-done
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Ready is closed when requests are served.
func (a *bucketApplier) Ready() <-chan struct{} { return a.ready }

func (a *bucketApplier) String() string { return "filter" }

// Run serves until ctx ends.
func (a *bucketApplier) Run(ctx context.Context) error {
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
			known := !errors.Is(err, ErrFilterStateUnknown)
			a.queueCall(ctx, func(c *membership.Core, now time.Duration) {
				c.Applied(now, admitted.forNewFlows, admitted.forEstablishedFlows, known)
			})
			a.endResetSuppression()
		case f := <-a.queuedCalls:
			f()
		}
	}
}

// logOnce logs an error once, not at each retry.
func (a *bucketApplier) logOnce(log func(string, ...any), message string, err error) {
	if !a.loggedErrors[message] {
		a.loggedErrors[message] = true
		log(message, "err", err)
	}
}

// applyChange applies one request, and returns the buckets that the kernel admits afterwards.
// After ErrFilterStateUnknown these are unknown. After any other error nothing has changed.
func (a *bucketApplier) applyChange(r bucketChange) (admitted admittedBuckets, err error) {
	a.suppressResets(r)
	start := time.Now()
	want := admittedBuckets{r.newFlowBuckets, r.establishedFlowBuckets}
	err = a.filter.Apply(want.forNewFlows, want.forEstablishedFlows)
	a.log.Debug("share", "open", r.newFlowBuckets, "rest", r.establishedFlowBuckets, "took", time.Since(start), "err", err)
	switch {
	case err == nil:
		a.admitted = want
		clear(a.loggedErrors)
		return a.admitted, nil
	case errors.Is(err, ErrFilterGone):
		return a.replaceFilter(err)
	case errors.Is(err, ErrFilterStateUnknown):
		a.logOnce(a.log.Error, "cannot read the share back from the kernel; the lease is not renewed meanwhile", err)
		return admittedBuckets{}, err
	}
	a.logOnce(a.log.Error, "the kernel refused a change of the share; retrying", err)
	return a.admitted, err
}

// replaceFilter replaces a filter that another program changed with a closed one. Its error
// wraps ErrFilterStateUnknown.
func (a *bucketApplier) replaceFilter(why error) (admitted admittedBuckets, err error) {
	changing, mayChange := a.filter.(ChangingFilter)
	isOwnChange, what := mayChange && changing.IsChangingBackend(), a.filter.Description()
	if !isOwnChange {
		what += " that another program changed"
	}
	if err := a.filter.Reset(); err != nil {
		a.logOnce(a.log.Error, "cannot replace "+what, err)
		return admittedBuckets{}, fmt.Errorf("%w: %w", ErrFilterStateUnknown, err)
	}
	if !isOwnChange {
		a.log.Warn("replaced "+what+"; the share reopens with the next lease", "why", why)
		a.events.Note(eventlog.KindPacketFilter, "another program changed %s (%v); the share is closed until the next lease", a.filter.Description(), why)
	}
	a.admitted = admittedBuckets{}
	return a.admitted, nil
}
