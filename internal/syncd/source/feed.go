package source

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"saru/conntable"
	"saru/internal/task"
	"saru/ipvs"
	"saru/ipvs/usersync"
)

// An eventFeed passes the events of the module or the BPF programs to the mirror, and repairs
// the mirror when some were lost.
type eventFeed struct {
	log    *slog.Logger
	mirror Mirror

	// requests carries the reason for the next comparison of kernel and mirror.
	requests chan error
	// skipPause ends the pause between two comparisons.
	skipPause chan struct{}
	// requested counts the requests for a comparison. completed is the value that requested
	// had when the last successful comparison began.
	requested, completed atomic.Uint64

	captured, losses atomic.Uint64
}

func newEventFeed(log *slog.Logger, mirror Mirror) *eventFeed {
	return &eventFeed{log: log, mirror: mirror, requests: make(chan error, 1), skipPause: make(chan struct{})}
}

var errLossAtBarrier = errors.New("events were lost before a planned move")

// isRepaired reports whether every loss so far was followed by a complete comparison.
func (f *eventFeed) isRepaired() bool { return f.completed.Load() >= f.requested.Load() }

func (f *eventFeed) forwardEvent(r *usersync.Record) {
	f.captured.Add(1)
	f.mirror.Event(r)
}

// noteLoss notes that events were lost.
func (f *eventFeed) noteLoss(why error) {
	f.losses.Add(1)
	f.requestReconcile(why)
}

// requestReconcile asks runRepair for a comparison.
func (f *eventFeed) requestReconcile(why error) {
	f.requested.Add(1)
	select {
	case f.requests <- why:
	default:
	}
}

const (
	// reconcileRetryInterval is how long to wait after a dump that failed.
	reconcileRetryInterval = time.Second
	// After a comparison, runRepair pauses for repairPauseFactor times its duration, at most
	// maxRepairPause. Events are lost when the CPUs are busy, and constant comparisons of a
	// large table would keep them busy. A planned move ends the pause (AwaitRepair).
	repairPauseFactor = 9
	maxRepairPause    = time.Minute
)

// runRepair compares mirror and kernel after each loss of events until ctx ends.
func (f *eventFeed) runRepair(ctx context.Context, table Dumper) {
	// The select alone could prefer a waiting loss to the ended context, and so delay a
	// shutdown by whole comparisons.
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case why := <-f.requests:
			took := f.reconcile(ctx, table, false, why)
			select {
			case <-ctx.Done():
			case <-f.skipPause:
			case <-time.After(min(repairPauseFactor*took, maxRepairPause)):
			}
		}
	}
}

// reconcile retries Mirror.Reconcile until it succeeds, the module is gone or ctx
// ends. It returns how long the last attempt took.
func (f *eventFeed) reconcile(ctx context.Context, table Dumper, reinjectAll bool, why error) time.Duration {
	for {
		wanted := f.requested.Load() // A loss from now on needs another comparison.
		start := time.Now()
		done, err := f.mirror.Reconcile(table, reinjectAll)
		took := time.Since(start)
		if err == nil {
			f.completed.Store(wanted)
			f.log.Info("compared the kernel's table with the mirror", "why", why, "entries", done.Entries, "updates", done.Updates,
				"gone", done.Ended, "reinjected", done.Reinjected, "took", took.Round(time.Millisecond))
			return took
		}
		if errors.Is(err, usersync.ErrNotLoaded) || ctx.Err() != nil {
			return took
		}
		f.log.Warn("cannot compare the kernel's table with the mirror", "err", err)
		if !task.Pause(ctx, reconcileRetryInterval) {
			return took
		}
	}
}

// fillFromRecord makes e a copy of a dumped record. It reports false for a record that Entries
// leaves out.
func (e *Entry) fillFromRecord(r *usersync.Record, timeouts ipvs.Timeouts) bool {
	if r.Remaining <= 0 || ipvs.IsBeat(&r.Connection) || isSupersededTemplate(&r.Connection) {
		return false
	}
	*e = Entry{
		Connection: r.Connection,
		Remaining:  (r.Remaining + time.Second - 1).Truncate(time.Second),
		Synced:     r.Flags&conntable.FlagSync != 0,
	}
	e.Flags &= conntable.FlagBackupMask
	if r.Packets == 0 && !r.Template {
		// The timeout of an injected entry is the time that it had left when it was injected.
		// With that timeout the injection would look like the entry's last packet.
		e.Timeout = max(e.Timeout, stateTimeout(timeouts, r.Protocol, r.State))
	}
	if r.Seq != nil {
		e.Seq = new(*r.Seq)
	}
	e.PEData = slices.Clone(r.PEData)
	return true
}

// A Repairer is a Kernel that notices when events are lost, and then compares its table
// with the mirror.
type Repairer interface {
	// AwaitRepair waits for a comparison that began after all losses so far.
	AwaitRepair(ctx context.Context) error
}

// repairPollInterval is how often AwaitRepair checks whether the comparison has ended.
const repairPollInterval = 10 * time.Millisecond

// AwaitRepair implements Repairer. A new source begins with a comparison of its own, so
// after a switch the wait starts again.
func (s *Switch) AwaitRepair(ctx context.Context) error {
	for {
		a := s.active.Load()
		var err error
		switch {
		case a.bpf != nil:
			err = a.bpf.awaitRepair(ctx, a.replaced, a.bpf.listener.HasUnreportedLoss)
		case a.module != nil:
			err = a.module.awaitRepair(ctx, a.replaced, func() bool { return false })
		}
		if err != nil || s.active.Load() == a {
			return err
		}
	}
}

// awaitRepair waits until the losses so far are repaired, or replaced is closed. unreported
// returns whether the source knows of a loss that it has not passed on yet.
func (f *eventFeed) awaitRepair(ctx context.Context, replaced <-chan struct{}, unreported func() bool) error {
	if unreported() {
		f.requestReconcile(errLossAtBarrier)
	}
	for wanted := f.requested.Load(); f.completed.Load() < wanted; {
		select {
		case <-replaced:
			return nil
		case f.skipPause <- struct{}{}:
		default:
		}
		if !task.Pause(ctx, repairPollInterval) {
			return ctx.Err()
		}
	}
	return nil
}
