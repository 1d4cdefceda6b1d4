package engine

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/task"
)

// backupTurnsPerTick is how many turns a backup takes in a configured interval. It is high
// enough for the shortest automatic lease.
const backupTurnsPerTick = 25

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
// or a preemptible kernel, because each wakes at every tick.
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
	for e.done.Load() == 0 && task.Pause(ctx, e.interval) { // until the first tick
	}
	for ctx.Err() == nil {
		e.overdue.Wait()
		s.serve(ctx)
	}
	return nil
}

// serve does turns until the engine does one itself.
func (s *backup) serve(ctx context.Context) {
	e := s.engine
	for since := e.done.Load(); e.done.Load() == since && ctx.Err() == nil; {
		// If another thread has the lock, it is taking the turn.
		if e.turns.TryLock() {
			e.turn()
			e.backupTurns++
			e.turns.Unlock()
		}
		// Not the engine's poller: it stays readable while the engine is blocked, and a
		// real-time thread that spins would keep the lock's holder from its processor.
		nap(e.interval / backupTurnsPerTick)
	}
}

// nap sleeps on this thread. Go's timers would have another thread wake it, and a
// rawsys.Deadline would hand its P to one; that thread may be on the blocked processor.
func nap(d time.Duration) {
	t := unix.NsecToTimespec(int64(d))
	// Cut short by a signal, it is only early.
	_ = unix.ClockNanosleep(unix.CLOCK_MONOTONIC, 0, &t, nil)
}
