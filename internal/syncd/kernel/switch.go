package kernel

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"saru/conntable"
	"saru/internal/config"
	"saru/ipvs"
	"saru/ipvs/usersync"
)

const (
	// switchLimit is how long Inject waits for the next Kernel during a switch.
	switchLimit = 5 * time.Second
	// tapAgain is the pause after a failure to open the tap.
	tapAgain = 5 * time.Second
)

// A Switch is the Kernel that the daemon uses. It switches between the module and the tap
// as the module is loaded and unloaded. It is a task.
//
// A switch loses no connection: the new Kernel starts to capture first, and then
// the kernel's table is compared with the mirror.
//
//	tap -> module   listen to events, ignore the tap's records, dump the table
//	module -> tap   start the tap, read /proc for connections made in the gap
//	bpf -> either   likewise, if the kernel stops the programs (switch_bpf.go)
type Switch struct {
	log       *slog.Logger
	mode      string
	mirror    Mirror
	tapConfig ipvs.Config
	watcher   *usersync.Watcher // nil if the module is not wanted

	now   atomic.Pointer[active]
	noBPF atomic.Pointer[string] // why "auto" gave BPF up
	up    chan struct{}
}

// active is the kernel in use: bpf, module, tap, or none (absent).
type active struct {
	Kernel
	bpf    *bpfKernel
	module *moduleKernel
	tap    *tapKernel
	before Stats         // totals of its predecessors
	over   chan struct{} // closed when it is replaced
}

// Open opens the kernel that mode names; stateFile and keep are for the
// tap.
func Open(log *slog.Logger, mode, stateFile string, keep bool, mirror Mirror) (*Switch, error) {
	s := &Switch{log: log, mode: mode, mirror: mirror, up: make(chan struct{})}
	s.tapConfig = ipvs.Config{OnRecord: s.captured, StateFile: stateFile, Keep: keep}
	switch mode {
	case SourceDaemon:
		return s, s.useTap()
	case SourceBPF:
		return s, WithoutBPF(s.useBPF())
	}
	var err error
	if s.watcher, err = usersync.OpenWatcher(); err != nil {
		return nil, err
	}
	if mode == SourceAuto && AutoPrefersBPF {
		if err = s.useBPF(); err == nil {
			return s, nil
		}
		s.giveUpBPF(err)
	}
	err = s.useModule()
	switch {
	case err == nil:
	case mode == SourceModule:
		err = unavailable(err)
	default:
		log.Info("the kernel's sync threads are the source", "why", err)
		err = s.useTap()
	}
	if err != nil {
		return nil, errors.Join(err, s.watcher.Close())
	}
	return s, nil
}

// unavailable explains why source = "module" cannot be used.
func unavailable(err error) error {
	if errors.Is(err, usersync.ErrNotLoaded) || errors.Is(err, usersync.ErrVersion) {
		// DKMS may still be building it for a new kernel.
		return config.Late("kernel.source = \"module\": %v; or use \"auto\"", err)
	}
	return err
}

// change replaces the kernel in use with k. Only one goroutine calls it.
func (s *Switch) change(k *active) {
	k.over = make(chan struct{})
	old := s.now.Load()
	if old != nil {
		k.before = old.sum()
	}
	s.now.Store(k)
	if old != nil {
		close(old.over)
	}
}

// sum returns the counters of this kernel and those before it.
func (a *active) sum() Stats {
	st := a.Stats()
	st.Captured += a.before.Captured
	st.Injected += a.before.Injected
	st.Drops += a.before.Drops
	st.Beats += a.before.Beats
	if st.Malformed == nil {
		st.Malformed = map[string]uint64{}
	}
	for why, n := range a.before.Malformed {
		st.Malformed[why] += n
	}
	return st
}

func (s *Switch) useModule() error {
	m, err := openModule(s.log, s.mirror)
	if err == nil {
		s.change(&active{Kernel: m, module: m})
	}
	return err
}

func (s *Switch) useTap() error {
	t, err := openTap(s.log, s.tapConfig)
	if err == nil {
		s.change(&active{Kernel: t, tap: t})
	}
	return err
}

func (s *Switch) useNothing(why string) { s.change(&active{Kernel: absent{why}}) }

// captured passes the tap's reports to the engine, unless the module is in use.
func (s *Switch) captured(c *conntable.Connection) {
	if a := s.now.Load(); a == nil || a.module == nil {
		s.mirror.Captured(c)
	}
}

// Early reports whether connections are now captured at their first packet.
func (s *Switch) Early() bool {
	a := s.now.Load()
	return a.module != nil || a.bpf != nil && a.bpf.detached.Load() == nil
}

// Run captures until ctx ends.
func (s *Switch) Run(ctx context.Context) error {
	for first := true; ctx.Err() == nil; first = false {
		var err error
		switch a := s.now.Load(); {
		case a.bpf != nil:
			err = s.runBPF(ctx, a.bpf)
		case a.module != nil:
			err = s.runModule(ctx, a.module, !first)
		case a.tap != nil:
			err = s.runTap(ctx, a.tap, !first)
		default:
			err = s.wait(ctx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Ready is closed when the first kernel works.
func (s *Switch) Ready() <-chan struct{} { return s.up }

func (s *Switch) String() string { return "kernel" }

func (s *Switch) ready() {
	select {
	case <-s.up:
	default:
		close(s.up)
	}
}

// runModule captures from the module until ctx ends or the module is unloaded.
// After an unload it switches to the next Kernel.
func (s *Switch) runModule(ctx context.Context, m *moduleKernel, mark bool) error {
	s.log.Info("the kernel module is the source")
	s.ready()
	err := m.Run(ctx, mark)
	if errors.Is(err, usersync.ErrNotLoaded) {
		s.log.Warn("the kernel module was unloaded", "source", s.mode)
		err = s.withoutModule()
	}
	if s.now.Load().module != m {
		err = errors.Join(err, m.close())
	}
	return err
}

func (s *Switch) withoutModule() error {
	if s.mode == SourceModule {
		s.useNothing("the kernel module ip_vs_user_sync is not loaded; \"modprobe ip_vs_user_sync\" loads it")
		return nil
	}
	if err := s.useTap(); err != nil {
		s.log.Error("the kernel's sync threads cannot be used", "err", err)
		s.useNothing(fmt.Sprintf("the kernel module is not loaded, and the sync threads cannot be used: %v", err))
	}
	return nil
}

// runTap captures from the tap until ctx ends, the tap fails, or the module is
// loaded and takes over.
func (s *Switch) runTap(ctx context.Context, t *tapKernel, gap bool) error {
	g, tctx := errgroup.WithContext(ctx)
	tctx, stop := context.WithCancel(tctx)
	defer stop()
	g.Go(func() error { return t.tap.Run(tctx) })
	g.Go(func() error {
		select {
		case <-t.tap.Ready():
			s.ready()
		case <-tctx.Done():
		}
		return nil
	})
	g.Go(func() error {
		if gap {
			s.fillGap(tctx, t)
		}
		return nil
	})
	if s.watcher != nil {
		g.Go(func() error {
			defer stop()
			return s.awaitModule(tctx)
		})
	}
	err := g.Wait()
	if a := s.now.Load(); a.tap != t {
		err = errors.Join(err, t.close())
	}
	return err
}

// awaitModule returns when the module is in use, or ctx ended.
func (s *Switch) awaitModule(ctx context.Context) error {
	for {
		if err := s.watcher.Wait(ctx); err != nil {
			if ctx.Err() != nil {
				return nil
			}
			return err
		}
		err := s.useModule()
		if err == nil {
			return nil
		}
		s.log.Warn("the kernel module was loaded but cannot be used", "err", err)
	}
}

// wait waits for the module, and under "auto" tries the tap again.
func (s *Switch) wait(ctx context.Context) error {
	ctx, stop := context.WithTimeout(ctx, tapAgain)
	defer stop()
	if err := s.awaitModule(ctx); err != nil {
		return err
	}
	if ctx.Err() != nil && s.mode == SourceAuto {
		if err := s.useTap(); err != nil {
			s.log.Debug("the kernel's sync threads cannot be used", "err", err)
		}
	}
	return nil
}

// fillGap announces connections that were made while no source captured.
func (s *Switch) fillGap(ctx context.Context, t *tapKernel) {
	found := 0
	err := t.Entries(func() error { return ctx.Err() }, func(k *Entry) {
		if k.Synced || s.mirror.Has(k.Key) {
			return
		}
		found++
		s.mirror.Captured(&k.Connection)
	})
	if err != nil && ctx.Err() == nil {
		s.log.Warn("cannot read all of the kernel's table after a change of source", "err", err)
		return
	}
	s.log.Info("read the kernel's table after a change of source", "updates", found)
}

// Close closes the kernel in use and the watcher. Run must have returned.
func (s *Switch) Close() error {
	var errs []error
	switch a := s.now.Load(); {
	case a == nil:
	case a.bpf != nil:
		errs = append(errs, a.bpf.close())
	case a.module != nil:
		errs = append(errs, a.module.close())
	case a.tap != nil:
		errs = append(errs, a.tap.close())
	}
	if s.watcher != nil {
		errs = append(errs, s.watcher.Close())
	}
	return errors.Join(errs...)
}

// Inject gives conns to the kernel in use. If that is replaced meanwhile, Inject
// retries with its successor.
func (s *Switch) Inject(conns []conntable.Connection) error {
	return s.do(func(k Kernel) error { return k.Inject(conns) })
}

// Delete is Inject for a deletion.
func (s *Switch) Delete(c conntable.Connection) error {
	return s.do(func(k Kernel) error { return k.Delete(c) })
}

// Settle waits for the kernel in use. A replaced one finishes its pending
// injections when it closes (ipvs.Tap.Close).
func (s *Switch) Settle(ctx context.Context) error { return s.now.Load().Settle(ctx) }

// Lost returns the losses of the kernel in use.
func (s *Switch) Lost() uint64 { return s.now.Load().Lost() }

func (s *Switch) do(what func(Kernel) error) error {
	timer := time.NewTimer(switchLimit)
	defer timer.Stop()
	for {
		a := s.now.Load()
		err := what(a)
		if err == nil || a.module == nil && s.now.Load() == a {
			return err
		}
		if a.module != nil && !errors.Is(err, usersync.ErrNotLoaded) {
			return err
		}
		select {
		case <-a.over:
		case <-timer.C:
			return err
		}
	}
}

// Entries reads the table of the kernel in use.
func (s *Switch) Entries(pace func() error, fn func(*Entry)) error {
	return s.now.Load().Entries(pace, fn)
}

// Services returns the IPVS configuration.
func (s *Switch) Services() (Services, error) { return s.now.Load().Services() }

// Stats returns the state of the kernel in use, and the counters of all so far.
func (s *Switch) Stats() Stats {
	st := s.now.Load().sum()
	if why := s.noBPF.Load(); why != nil {
		st.Warnings = append(st.Warnings, *why)
	}
	return st
}

// absent is the Kernel while there is none.
type absent struct{ why string }

var errAbsent = errors.New("there is neither the kernel module nor the tap")

func (a absent) Inject([]conntable.Connection) error { return errAbsent }

func (a absent) Delete(conntable.Connection) error { return errAbsent }

func (a absent) Settle(context.Context) error { return nil } // nothing is on its way

func (a absent) Lost() uint64 { return 0 }

func (a absent) Entries(func() error, func(*Entry)) error { return errAbsent }

func (a absent) Services() (Services, error) { return Services{}, errAbsent }

func (a absent) Stats() Stats { return Stats{Source: "none", Degraded: a.why} }
