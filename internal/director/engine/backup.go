package engine

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// A backup takes the engine's turns while the engine's thread is blocked. It is a task.
//
// A real-time thread wakes on the processor where it slept. A kernel without preemption
// first finishes its work there. Another program's nftables transaction of 200,000
// elements takes half a second, which is longer than a lease. So two backup threads,
// pinned to different processors, watch the ticks.
type backup struct {
	engine *Engine
	cpu    int
	up     chan struct{}
}

// backups returns backup threads for two processors. It returns none with one processor
// or a preemptible kernel, because each costs a percent or two of a processor.
func backups(e *Engine) (all []*backup) {
	var allowed unix.CPUSet
	if unix.SchedGetaffinity(0, &allowed) != nil || allowed.Count() < 2 || preemptible() {
		return nil
	}
	for cpu := 0; len(all) < 2; cpu++ {
		if allowed.IsSet(cpu) {
			all = append(all, &backup{e, cpu, make(chan struct{})})
		}
	}
	return all
}

// preemptible reports whether this kernel is known to interrupt its own work
// for a real-time thread.
func preemptible() bool {
	version, _ := os.ReadFile("/proc/version")
	if strings.Contains(string(version), " PREEMPT_RT ") || strings.Contains(string(version), " PREEMPT ") {
		return true
	}
	// With PREEMPT_DYNAMIC it is chosen at boot (kernel/sched/debug.c); the one
	// in use is in parentheses.
	mode, _ := os.ReadFile("/sys/kernel/debug/sched/preempt")
	return strings.Contains(string(mode), "(full)") || strings.Contains(string(mode), "(lazy)")
}

// Ready is closed when ticks are watched.
func (s *backup) Ready() <-chan struct{} { return s.up }

func (s *backup) String() string { return fmt.Sprintf("backup thread on processor %d", s.cpu) }

// Run watches the ticks until ctx ends.
func (s *backup) Run(ctx context.Context) error {
	runtime.LockOSThread() // never unlocked: the thread ends with its affinity
	var own unix.CPUSet
	own.Set(s.cpu)
	if err := unix.SchedSetaffinity(0, &own); err != nil {
		s.engine.log.Warn("cannot start a backup thread for the engine", "processor", s.cpu, "err", err)
		close(s.up)
		<-ctx.Done()
		return nil
	}
	close(s.up)
	e := s.engine
	grace := e.interval / 4
	for ctx.Err() == nil {
		overdue := e.now() - time.Duration(e.due.Load()) - grace
		if e.due.Load() == 0 || overdue < 0 {
			nap(min(e.interval, max(-overdue, grace)))
			continue
		}
		if err := s.serve(ctx); err != nil {
			return err
		}
	}
	return nil
}

// serve does turns until the engine does one itself.
func (s *backup) serve(ctx context.Context) error {
	e := s.engine
	var events [1]unix.EpollEvent
	for since := e.done.Load(); e.done.Load() == since && ctx.Err() == nil; {
		// If another thread has the lock, it is taking the turn.
		if e.turns.TryLock() {
			e.turn()
			e.backupTurns++
			e.turns.Unlock()
		}
		if _, err := unix.EpollWait(e.poller.fd, events[:], int(e.interval/4/time.Millisecond)); err != nil && !errors.Is(err, unix.EINTR) {
			return fmt.Errorf("%v: epoll: %w", s, err)
		}
	}
	return nil
}

// nap sleeps in the kernel on this thread: Go's timers would have another
// thread wake it.
func nap(d time.Duration) {
	t := unix.NsecToTimespec(int64(d))
	// Cut short by a signal, it is only early.
	_ = unix.ClockNanosleep(unix.CLOCK_MONOTONIC, 0, &t, nil)
}
