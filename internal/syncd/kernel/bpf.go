package kernel

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"saru/internal/task"
	"saru/ipvs"
	"saru/ipvs/observer"
	"saru/ipvs/usersync"
)

// attachAgain is the pause between attempts to attach programs that the kernel stopped.
const attachAgain = time.Second

// A bpfKernel is the Kernel that captures and reads the table with BPF programs. They
// cannot write to IPVS, so it injects through a tap.
type bpfKernel struct {
	*tapKernel
	*feed
	observer *observer.Observer
	listener *observer.Listener    // nil while detached
	detached atomic.Pointer[error] // why
}

// openBPF attaches the programs. Events are queued for run from then on. The error is
// observer.ErrUnavailable if this kernel or process cannot run them.
func openBPF(log *slog.Logger, cfg ipvs.Config, mirror Mirror) (_ *bpfKernel, err error) {
	k := &bpfKernel{feed: newFeed(log, mirror)}
	cfg.InjectOnly = true
	if k.tapKernel, err = openTap(log, cfg); err != nil { // first, because it loads ip_vs
		return nil, err
	}
	if k.observer, err = observer.Open(); err != nil {
		return nil, errors.Join(err, k.tapKernel.close())
	}
	if err := k.attach(); err != nil {
		return nil, errors.Join(err, k.close())
	}
	return k, nil
}

func (k *bpfKernel) attach() (err error) {
	k.listener, err = k.observer.Listen(usersync.Handler{Event: k.event, Lost: k.lose})
	return err
}

func (k *bpfKernel) detach() (err error) {
	if k.listener != nil {
		err, k.listener = k.listener.Close(), nil
	}
	return err
}

// close unloads the programs and closes the tap. run must have returned.
func (k *bpfKernel) close() error {
	return errors.Join(k.detach(), k.observer.Close(), k.tapKernel.close())
}

// run captures until ctx ends. If the kernel stops the programs, run returns
// observer.ErrUnavailable. With insist it goes on injecting instead, and waits for them.
func (k *bpfKernel) run(ctx context.Context, insist bool) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return k.tap.Run(ctx) })
	g.Go(func() error { k.repair(ctx, k); return nil })
	g.Go(func() error {
		for ctx.Err() == nil {
			err := k.listener.Run(ctx)
			if insist && errors.Is(err, observer.ErrUnavailable) {
				err = k.reattach(ctx, err)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	return g.Wait()
}

// reattach returns when the programs run again, or ctx ended.
func (k *bpfKernel) reattach(ctx context.Context, why error) error {
	k.log.Error("local connections are not captured", "err", why)
	k.detached.Store(&why)
	if err := k.detach(); err != nil {
		return err
	}
	for task.Pause(ctx, attachAgain) {
		if err := k.attach(); err != nil {
			k.detached.Store(&err)
			continue
		}
		k.lose(why)
		k.detached.Store(nil)
		break
	}
	return nil
}

func (k *bpfKernel) Dump(fn func(*usersync.Record) error) error { return k.observer.Dump(nil, fn) }

func (k *bpfKernel) Entries(pace func() error, fn func(*Entry)) error {
	var out Entry
	return k.observer.Dump(pace, func(r *usersync.Record) error {
		if out.set(r) {
			fn(&out)
		}
		return nil
	})
}

func (k *bpfKernel) Stats() Stats {
	st := k.tapKernel.Stats()
	st.Source, st.NotCovered = SourceBPF, []string{mixedFamilies}
	st.Captured = k.captured.Load()
	st.Drops += k.losses.Load()
	injects, whyNot := k.tap.Healthy()
	switch detached := k.detached.Load(); {
	case detached != nil:
		st.Degraded = "capture: " + (*detached).Error()
	case !injects:
		st.Degraded = "injection: " + whyNot
	case !k.repaired.Load():
		st.Degraded = "events of the BPF programs were lost; the table is being compared"
	}
	return st
}
