package source

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"saru/conntable"
	"saru/ipvs"
	"saru/ipvs/observer"
	"saru/ipvs/usersync"
)

// A bpfKernel is the Kernel that captures and reads the table with BPF programs. They
// cannot write to IPVS, so it injects through a tap.
type bpfKernel struct {
	*tapKernel
	*feed
	observer *observer.Observer
	listener *observer.Listener
	stopped  atomic.Pointer[error] // why the programs do not run

	// proofRecords is how many of the tap's injections were those of proveCapture.
	proofRecords uint64
}

func openBPF(log *slog.Logger, p *programs, cfg ipvs.Config, mirror Mirror) (*bpfKernel, error) {
	if err := p.usable(); err != nil {
		return nil, err
	}
	cfg.InjectOnly = true
	tap, err := openTap(log, cfg)
	if err != nil {
		return nil, err
	}
	if err = p.attach(); err == nil {
		err = proveCapture(log, tap.tap, p.listener)
	}
	if err != nil {
		return nil, errors.Join(err, tap.close())
	}
	return &bpfKernel{
		tapKernel: tap, feed: newFeed(log, mirror), observer: p.observer, listener: p.listener,
		proofRecords: tap.tap.Stats().Injected,
	}, nil
}

// eventOfClients passes on an event, unless it belongs to the proof or to an earlier tap's
// heartbeat.
func (k *bpfKernel) eventOfClients(r *usersync.Record) {
	if !ipvs.IsBeat(&r.Connection) {
		k.event(r)
	}
}

// run captures until ctx ends. If the kernel stops the programs, run returns
// observer.ErrStopped. With insist it goes on injecting instead, and waits for them.
func (k *bpfKernel) run(ctx context.Context, insist bool) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return k.tap.Run(ctx) })
	g.Go(func() error { k.repair(ctx, bpfTable{k.observer, ctx.Err, k.restorePort}); return nil })
	g.Go(func() error {
		for {
			err := k.listener.Run(ctx, usersync.Handler{Event: k.eventOfClients, Lost: k.lose})
			if !insist || !errors.Is(err, observer.ErrStopped) {
				return err
			}
			k.log.Error("local connections are not captured", "err", err)
			k.stopped.Store(&err)
			awaitTracing(ctx)
			k.lose(err)
			k.stopped.Store(nil)
		}
	})
	return g.Wait()
}

// bpfTable is the programs' Dumper. A dump ends when interrupted returns an error.
type bpfTable struct {
	*observer.Observer
	interrupted func() error
	restorePort func(*conntable.Connection)
}

func (t bpfTable) Dump(fn func(*usersync.Record) error) error {
	return t.Observer.Dump(t.interrupted, func(r *usersync.Record) error {
		t.restorePort(&r.Connection)
		return fn(r)
	})
}

func (k *bpfKernel) event(r *usersync.Record) {
	k.restorePort(&r.Connection)
	k.feed.event(r)
}

func (k *bpfKernel) Entries(pace func() error, fn func(*Entry)) error {
	timeouts, err := k.client.Timeouts()
	if err != nil {
		return err
	}
	var out Entry
	return k.observer.Dump(pace, func(r *usersync.Record) error {
		k.restorePort(&r.Connection)
		if out.set(r, timeouts) {
			fn(&out)
		}
		return nil
	})
}

func (k *bpfKernel) Stats() Stats {
	st := k.tapKernel.Stats()
	st.Source, st.NotCovered = SourceBPF, []string{mixedFamilies}
	st.Captured = k.captured.Load()
	st.Injected -= k.proofRecords
	st.Written, st.Merged = k.listener.Progress()
	st.Drops += k.losses.Load()
	injects, whyNot := k.tap.Healthy()
	switch stopped := k.stopped.Load(); {
	case stopped != nil:
		st.Degraded = "capture: " + (*stopped).Error()
	case !injects:
		st.Degraded = "injection: " + whyNot
	case !k.repaired():
		st.Degraded = "events of the BPF programs were lost; the table is being compared"
	}
	return st
}
