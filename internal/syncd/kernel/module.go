package kernel

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"saru/conntable"
	"saru/internal/task"
	"saru/ipvs"
	"saru/ipvs/usersync"
)

// A moduleKernel is the Kernel behind the module ip_vs_user_sync.
//
// Its injections are conditional. An injected entry has a packet count of 0, and
// the module refuses to change an entry with any other count. The engine then
// decides by the time of the last packet which state is newer.
type moduleKernel struct {
	log      *slog.Logger
	mirror   Mirror
	client   *usersync.Client
	listener *usersync.Listener
	lister

	lost     chan error // signals lost events to repair
	repaired atomic.Bool

	captured, injected, yielded, contested, refused, losses atomic.Uint64
}

// openModule connects to the module. Events are queued for Run from then on. The
// error is usersync.ErrNotLoaded if the module is missing, and usersync.ErrVersion
// if it is incompatible.
func openModule(log *slog.Logger, mirror Mirror) (*moduleKernel, error) {
	k := &moduleKernel{log: log, mirror: mirror, lost: make(chan error, 1)}
	k.repaired.Store(true)
	var err error
	if k.client, err = usersync.Dial(); err != nil {
		return nil, err
	}
	if k.lister.client, err = ipvs.Dial(); err != nil {
		return nil, errors.Join(err, k.client.Close())
	}
	k.listener, err = k.client.Listen(usersync.Handler{Event: k.event, Lost: k.lose})
	if err != nil {
		return nil, errors.Join(err, k.lister.client.Close(), k.client.Close())
	}
	return k, nil
}

// close ends the connection to the module. Run must have returned.
func (k *moduleKernel) close() error {
	return errors.Join(k.listener.Close(), k.lister.client.Close(), k.client.Close())
}

func (k *moduleKernel) event(r *usersync.Record) {
	k.captured.Add(1)
	k.mirror.Event(r)
}

// lose notes that events were lost.
func (k *moduleKernel) lose(why error) {
	k.losses.Add(1)
	k.repaired.Store(false)
	select {
	case k.lost <- why:
	default:
	}
}

// Run receives events until ctx ends. It returns usersync.ErrNotLoaded if the
// module is unloaded. With mark it starts with Mirror.Reconcile.
func (k *moduleKernel) Run(ctx context.Context, mark bool) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return k.listener.Run(ctx) })
	g.Go(func() error {
		k.repair(ctx, k.client, mark)
		return nil
	})
	return g.Wait()
}

const (
	// reconcileAgain is how long to wait after a dump that failed.
	reconcileAgain = time.Second
	// After a comparison, repair pauses for restAfter times its duration, at most
	// restMax. Events are lost when the CPUs are busy, and constant comparisons of a
	// large table would keep them busy.
	restAfter = 9
	restMax   = time.Minute
)

// repair compares mirror and kernel after each loss of events until ctx ends.
func (k *moduleKernel) repair(ctx context.Context, table Dumper, mark bool) {
	if mark {
		k.reconcile(ctx, table, true, errors.New("the module was loaded"))
	}
	for {
		select {
		case <-ctx.Done():
			return
		case why := <-k.lost:
			took := k.reconcile(ctx, table, false, why)
			if !task.Pause(ctx, min(restAfter*took, restMax)) {
				return
			}
		}
	}
}

// reconcile retries Mirror.Reconcile until it succeeds, the module is gone or ctx
// ends. It returns how long the last attempt took.
func (k *moduleKernel) reconcile(ctx context.Context, table Dumper, mark bool, why error) time.Duration {
	for {
		k.repaired.Store(true) // a loss from now on needs another comparison
		start := time.Now()
		done, err := k.mirror.Reconcile(table, mark)
		took := time.Since(start)
		if err == nil {
			k.log.Info("compared the kernel's table with the mirror", "why", why, "entries", done.Entries, "news", done.Updates,
				"gone", done.Gone, "announced", done.Reinjected, "took", took.Round(time.Millisecond))
			return took
		}
		k.repaired.Store(false)
		if errors.Is(err, usersync.ErrNotLoaded) {
			return took
		}
		k.log.Warn("cannot compare the kernel's table with the mirror", "err", err)
		if !task.Pause(ctx, reconcileAgain) {
			return took
		}
	}
}

// Entries dumps the kernel's table. The dump costs little, so pace is asked
// before every few thousand entries.
func (k *moduleKernel) Entries(pace func() error, fn func(*Entry)) error {
	const slice = 4096
	n := 0
	var out Entry
	return k.client.Dump(usersync.Filter{}, func(r *usersync.Record) error {
		if n%slice == 0 && pace != nil {
			if err := pace(); err != nil {
				return err
			}
		}
		n++
		if r.Remaining <= 0 || ipvs.IsBeat(&r.Connection) {
			return nil
		}
		out = Entry{r.Connection, (r.Remaining + time.Second - 1).Truncate(time.Second), r.Flags&conntable.FlagSync != 0, false}
		out.Flags &= conntable.FlagBackupMask
		if r.Seq != nil {
			out.Seq = &conntable.SeqPair{In: r.Seq.In, Out: r.Seq.Out}
		}
		out.PEData = slices.Clone(r.PEData)
		fn(&out)
		return nil
	})
}

// Stats returns the counters.
func (k *moduleKernel) Stats() Stats {
	st := Stats{
		Source: "module", Captured: k.captured.Load(), Injected: k.injected.Load(), Drops: k.refused.Load() + k.losses.Load(),
	}
	if !k.repaired.Load() {
		st.Degraded = "events of the kernel module were lost; the table is being compared"
	}
	return st
}
