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

// A feed passes the events of the module or the BPF programs to the mirror, and repairs the
// mirror when some were lost.
type feed struct {
	log    *slog.Logger
	mirror Mirror

	lost    chan error    // signals lost events to repair
	endRest chan struct{} // ends the pause between two comparisons
	// wanted counts the requests for a comparison. compared is the value that it had when
	// the last successful comparison began.
	wanted, compared atomic.Uint64

	captured, losses atomic.Uint64
}

func newFeed(log *slog.Logger, mirror Mirror) *feed {
	return &feed{log: log, mirror: mirror, lost: make(chan error, 1), endRest: make(chan struct{})}
}

var errLossAtBarrier = errors.New("events were lost before a planned move")

// repaired reports whether every loss so far was followed by a complete comparison.
func (f *feed) repaired() bool { return f.compared.Load() >= f.wanted.Load() }

func (f *feed) event(r *usersync.Record) {
	f.captured.Add(1)
	f.mirror.Event(r)
}

// lose notes that events were lost.
func (f *feed) lose(why error) {
	f.losses.Add(1)
	f.compare(why)
}

// compare asks repair for a comparison.
func (f *feed) compare(why error) {
	f.wanted.Add(1)
	select {
	case f.lost <- why:
	default:
	}
}

const (
	// reconcileAgain is how long to wait after a dump that failed.
	reconcileAgain = time.Second
	// After a comparison, repair pauses for restAfter times its duration, at most
	// restMax. Events are lost when the CPUs are busy, and constant comparisons of a
	// large table would keep them busy. A planned move ends the pause (AwaitRepair).
	restAfter = 9
	restMax   = time.Minute
)

// repair compares mirror and kernel after each loss of events until ctx ends.
func (f *feed) repair(ctx context.Context, table Dumper) {
	// The select alone could prefer a waiting loss to the ended context, and so delay a
	// shutdown by whole comparisons.
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case why := <-f.lost:
			took := f.reconcile(ctx, table, false, why)
			select {
			case <-ctx.Done():
			case <-f.endRest:
			case <-time.After(min(restAfter*took, restMax)):
			}
		}
	}
}

// reconcile retries Mirror.Reconcile until it succeeds, the module is gone or ctx
// ends. It returns how long the last attempt took.
func (f *feed) reconcile(ctx context.Context, table Dumper, mark bool, why error) time.Duration {
	for {
		wanted := f.wanted.Load() // A loss from now on needs another comparison.
		start := time.Now()
		done, err := f.mirror.Reconcile(table, mark)
		took := time.Since(start)
		if err == nil {
			f.compared.Store(wanted)
			f.log.Info("compared the kernel's table with the mirror", "why", why, "entries", done.Entries, "updates", done.Updates,
				"gone", done.Gone, "reinjected", done.Reinjected, "took", took.Round(time.Millisecond))
			return took
		}
		if errors.Is(err, usersync.ErrNotLoaded) || ctx.Err() != nil {
			return took
		}
		f.log.Warn("cannot compare the kernel's table with the mirror", "err", err)
		if !task.Pause(ctx, reconcileAgain) {
			return took
		}
	}
}

// set makes e a copy of a dumped record. It reports false for one that Entries leaves out.
func (e *Entry) set(r *usersync.Record, timeouts ipvs.Timeouts) bool {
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
		// The timeout of an injected entry is the time that it had left then. With that
		// timeout the injection would look like the entry's last packet.
		e.Timeout = max(e.Timeout, stateTimeout(timeouts, r.Protocol, r.State))
	}
	if r.Seq != nil {
		e.Seq = new(*r.Seq)
	}
	e.PEData = slices.Clone(r.PEData)
	return true
}
