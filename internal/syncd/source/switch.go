package source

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

// A Switch is the Kernel that the daemon uses. Under "auto" it changes to the best source
// that works: the module, BPF, the tap. It is a task.
//
// A switch loses no connection: the new Kernel starts to capture first, and then
// the kernel's table is compared with the mirror.
//
//	to the module   it was loaded; listen to its events, dump the table
//	to BPF          the module was unloaded, or ftrace is on again; attach, dump the table
//	to the tap      neither works; start it, read /proc for connections made in the gap
type Switch struct {
	log       *slog.Logger
	mode      string
	mirror    Mirror
	tapConfig ipvs.Config
	watcher   *usersync.Watcher // nil if the module is not wanted
	programs  programs

	now atomic.Pointer[active]
	up  chan struct{}
}

// active is the kernel in use: bpf, module, tap, or none (absent).
type active struct {
	Kernel
	bpf    *bpfKernel
	module *moduleKernel
	tap    *tapKernel
	noBPF  error         // why "auto" uses the tap
	brief  bool          // its successor is being opened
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
		return s, s.useTap(nil)
	case SourceBPF:
		s.programs = loadPrograms(mode)
		return s, WithoutBPF(s.useBPF())
	}
	var err error
	if s.watcher, err = usersync.OpenWatcher(); err != nil {
		return nil, err
	}
	// An installed module comes first. Beside BPF's backup thread the kernel would refuse
	// its users' real servers of the other address family.
	err = s.useModule()
	switch {
	case err == nil:
		s.programs.missing = errStartedOnModule
	case mode == SourceModule:
		err = unavailable(err)
	default:
		log.Info("the kernel module is not the source", "why", err)
		s.programs = loadPrograms(mode)
		err = s.useStock()
	}
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// unavailable explains why source = "module" cannot be used.
func unavailable(err error) error {
	if errors.Is(err, usersync.ErrNotLoaded) || errors.Is(err, usersync.ErrVersion) {
		// DKMS may still be building it for a new kernel.
		return config.NotReadyf("kernel.source = \"module\": %v; or use \"auto\"", err)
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

func (s *Switch) useTap(noBPF error) error {
	t, err := openTap(s.log, s.tapConfig)
	if err == nil {
		s.change(&active{Kernel: t, tap: t, noBPF: noBPF})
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
	return a.module != nil || a.bpf != nil && a.bpf.stopped.Load() == nil
}

// Run captures until ctx ends.
func (s *Switch) Run(ctx context.Context) error {
	for first := true; ctx.Err() == nil; first = false {
		if err := s.runActive(ctx, !first); err != nil {
			return err
		}
	}
	return nil
}

// runActive runs the kernel in use until ctx ends or another replaces it. gap says that it
// has a predecessor.
func (s *Switch) runActive(ctx context.Context, gap bool) error {
	switch a := s.now.Load(); {
	case a.bpf != nil:
		return s.runBPF(ctx, a.bpf, gap)
	case a.module != nil:
		return s.runModule(ctx, a.module, gap)
	case a.tap != nil:
		return s.runTap(ctx, a.tap, gap)
	}
	return s.wait(ctx)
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
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return m.Run(ctx, mark) })
	g.Go(s.programs.detach) // they would slow packets, and fill their ring
	err := g.Wait()
	if errors.Is(err, usersync.ErrNotLoaded) {
		s.log.Warn("the kernel module was unloaded", "source", s.mode)
		s.withoutModule()
		return m.close()
	}
	return err
}

func (s *Switch) withoutModule() {
	if s.mode == SourceModule {
		s.useNothing("the kernel module ip_vs_user_sync is not loaded; \"modprobe ip_vs_user_sync\" loads it")
	} else if err := s.useStock(); err != nil {
		s.log.Error("the kernel's sync threads cannot be used", "err", err)
		s.useNothing(fmt.Sprintf("the kernel module is not loaded, and the sync threads cannot be used: %v", err))
	}
}

// runTap captures from the tap until ctx ends, the tap fails, or a better source takes over.
func (s *Switch) runTap(ctx context.Context, t *tapKernel, gap bool) error {
	s.log.Info("the kernel's sync threads are the source")
	ready := func(ctx context.Context) error {
		select {
		case <-t.tap.Ready():
			s.ready()
		case <-ctx.Done():
		}
		return nil
	}
	fill := func(ctx context.Context) error {
		if gap {
			s.fillGap(ctx, t)
		}
		return nil
	}
	return s.runStock(ctx, t.tap.Run, ready, fill, s.awaitBPF)
}

// errChooseAgain asks runStock for a new choice between BPF and the tap.
var errChooseAgain = errors.New("the source is changing")

// runStock runs the jobs of BPF or the tap, until ctx ends, one of them returns an error, or
// the module is loaded and takes over.
func (s *Switch) runStock(ctx context.Context, jobs ...func(context.Context) error) error {
	a := s.now.Load()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	g, ctx := errgroup.WithContext(ctx)
	for _, job := range jobs {
		g.Go(func() error { return job(ctx) })
	}
	if s.watcher != nil {
		g.Go(func() error { defer stop(); return s.awaitModule(ctx) })
	}
	err := g.Wait()
	again := errors.Is(err, errChooseAgain)
	if again {
		err = nil
	}
	switch {
	case s.now.Load() != a:
		err = errors.Join(err, a.close())
	case again: // close first: both need the backup thread
		s.change(&active{Kernel: absent{errChooseAgain.Error()}, brief: true})
		if err = a.close(); err == nil {
			s.withoutModule()
		}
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

// wait waits for the module, and under "auto" tries the other sources again.
func (s *Switch) wait(ctx context.Context) error {
	ctx, stop := context.WithTimeout(ctx, tapAgain)
	defer stop()
	if err := s.awaitModule(ctx); err != nil {
		return err
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) && s.mode == SourceAuto && s.now.Load().module == nil {
		if err := s.useStock(); err != nil {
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

func (a *active) close() error {
	switch {
	case a == nil:
	case a.bpf != nil:
		return a.bpf.close()
	case a.module != nil:
		return a.module.close()
	case a.tap != nil:
		return a.tap.close()
	}
	return nil
}

// Close closes the kernel in use, the programs and the watcher. Run must have returned.
func (s *Switch) Close() error {
	errs := []error{s.now.Load().close(), s.programs.unload()}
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
	for {
		a := s.now.Load()
		err := what(a)
		replaced := a.brief || s.now.Load() != a || errors.Is(err, usersync.ErrNotLoaded)
		if err == nil || !replaced {
			return err
		}
		select {
		case <-a.over:
		case <-time.After(switchLimit):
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
	a := s.now.Load()
	st := a.sum()
	if a.noBPF != nil {
		st.Warnings = append(st.Warnings, "source \"bpf\" is not used: "+a.noBPF.Error())
	}
	return st
}

// absent is the Kernel while there is none.
type absent struct{ why string }

var errAbsent = errors.New("no source of connections is open")

func (a absent) Inject([]conntable.Connection) error { return errAbsent }

func (a absent) Delete(conntable.Connection) error { return errAbsent }

func (a absent) Settle(context.Context) error { return nil } // nothing is on its way

func (a absent) Lost() uint64 { return 0 }

func (a absent) Entries(func() error, func(*Entry)) error { return errAbsent }

func (a absent) Services() (Services, error) { return Services{}, errAbsent }

func (a absent) Stats() Stats { return Stats{Source: "none", Degraded: a.why} }
