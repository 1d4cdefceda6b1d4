package syncd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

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
	k.mirror.Heard(r)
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
func (k *moduleKernel) repair(ctx context.Context, table dumper, mark bool) {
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
func (k *moduleKernel) reconcile(ctx context.Context, table dumper, mark bool, why error) time.Duration {
	for {
		k.repaired.Store(true) // a loss from now on needs another comparison
		start := time.Now()
		done, err := k.mirror.reconcile(table, mark)
		took := time.Since(start)
		if err == nil {
			k.log.Info("compared the kernel's table with the mirror", "why", why, "entries", done.Entries, "news", done.News,
				"gone", done.Gone, "announced", done.Told, "took", took.Round(time.Millisecond))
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

// Inject creates or updates entries. A permanent refusal is counted but not
// returned, because a retry would fail too.
func (k *moduleKernel) Inject(conns []conntable.Connection) error {
	changes, untouched := make([]usersync.Change, len(conns)), new(uint32)
	for i := range conns {
		changes[i] = usersync.Change{Connection: &conns[i], Packets: untouched, Expect: untouched}
	}
	return k.apply("inject", changes, k.client.Create)
}

// Delete removes an entry at once.
func (k *moduleKernel) Delete(c conntable.Connection) error {
	return k.apply("delete", []usersync.Change{{Connection: &c, Expect: new(uint32)}}, k.client.Delete)
}

// Settle returns at once: the module executes each command before it answers.
func (k *moduleKernel) Settle(context.Context) error { return nil }

// Lost returns 0: the module answers each command.
func (k *moduleKernel) Lost() uint64 { return 0 }

type command func([]usersync.Result, []usersync.Change) ([]usersync.Result, error)

func (k *moduleKernel) apply(what string, changes []usersync.Change, do command) error {
	results, err := do(nil, changes)
	for i, res := range results {
		if err := k.judge(what, &changes[i], res.Err(), do); err != nil {
			return err
		}
	}
	return err
}

// judge handles the result of one change. It returns only temporary errors, which
// call for a retry: ErrNotLoaded if the module was unloaded, and ENOMEM if entries
// arrive faster than the kernel frees memory.
func (k *moduleKernel) judge(what string, ch *usersync.Change, err error, do command) error {
	switch {
	case errors.Is(err, unix.EBUSY):
		err = k.contest(ch, do)
	case errors.Is(err, unix.ESTALE):
		err = k.replace(ch)
	}
	switch {
	case err == nil:
		k.injected.Add(1)
	case errors.Is(err, usersync.ErrNotLoaded), errors.Is(err, unix.ENOMEM):
		return err
	case errors.Is(err, errYield):
		k.yielded.Add(1)
	case errors.Is(err, unix.ENOENT): // gone already
	default:
		if k.refused.Add(1) == 1 {
			k.log.Warn("the kernel refuses a connection, further ones are counted", "what", what, "client", ch.Client, "virtual", ch.Virtual,
				"dest", ch.Dest, "state", ch.State, "err", explain(err, ch))
		}
	}
	return nil
}

// errYield says that the kernel's entry is newer.
var errYield = errors.New("the kernel's entry is newer")

// contestTries bounds the attempts when packets arrive between lookup and change.
const contestTries = 3

// contest changes an entry that packets have touched, if the mirror's state is
// newer.
func (k *moduleKernel) contest(ch *usersync.Change, do command) error {
	k.contested.Add(1)
	for range contestTries {
		rec, there, err := k.client.Find(ch.Connection)
		keyCall(&rec.Connection)
		switch {
		case err != nil:
			return err
		case there && !k.mirror.yields(&rec):
			return errYield
		}
		again := *ch
		if there {
			again.Expect = &rec.Packets
		}
		res, err := do(nil, []usersync.Change{again})
		if err != nil {
			return err
		}
		if err := res[0].Err(); !errors.Is(err, unix.EBUSY) {
			return err
		}
	}
	return errYield // it is in use
}

// replace deletes an untouched entry with another real server, and creates the
// closing connection ch instead. The kernel would otherwise reject ch as stale.
func (k *moduleKernel) replace(ch *usersync.Change) error {
	other := *ch.Connection
	other.Dest = netip.AddrPort{} // any real server
	res, err := k.client.Delete(nil, []usersync.Change{{Connection: &other, Expect: new(uint32)}})
	if err != nil {
		return err
	}
	switch err := res[0].Err(); {
	case errors.Is(err, unix.EBUSY):
		return errYield
	case err != nil && !errors.Is(err, unix.ENOENT):
		return err
	}
	if res, err = k.client.Create(nil, []usersync.Change{*ch}); err != nil {
		return err
	}
	return res[0].Err()
}

// explain adds the cure where there is one.
func explain(err error, ch *usersync.Change) error {
	if errors.Is(err, unix.ENOPROTOOPT) {
		return fmt.Errorf("%w: persistence engine %q is not loaded, \"modprobe ip_vs_pe_%s\" loads it", err, ch.PEName, ch.PEName)
	}
	return err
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
func (k *moduleKernel) Stats() KernelStats {
	st := KernelStats{
		Source: "module", Captured: k.captured.Load(), Injected: k.injected.Load(), Drops: k.refused.Load() + k.losses.Load(),
	}
	if !k.repaired.Load() {
		st.Degraded = "events of the kernel module were lost; the table is being compared"
	}
	return st
}
