package engine

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/base/task"
)

// backupTurnsPerTick is how often a backup thread runs the engine's loop in one configured
// heartbeat interval. That is often enough for the shortest lease of timing.lease = "auto".
const backupTurnsPerTick = 25

// A backupThread is a task that runs the engine's loop, and so keeps heartbeats going, while
// the engine's own thread is blocked.
//
// A real-time thread wakes on the processor where it slept. A kernel without preemption
// first finishes its work there. Another program's nftables transaction of 200,000
// elements takes half a second, which is longer than a lease. So two backup threads,
// pinned to different processors, watch the ticks.
type backupThread struct {
	engine *Engine
	cpu    int
	ready  chan struct{}
}

// newBackupThreads returns backup threads for two processors. It returns none with one
// processor or a preemptible kernel: there they would not help, yet would wake at every tick.
func newBackupThreads(e *Engine) (all []*backupThread) {
	var allowed unix.CPUSet
	if unix.SchedGetaffinity(0, &allowed) != nil || allowed.Count() < 2 || isKernelPreemptible() {
		return nil
	}
	for cpu := 0; len(all) < 2; cpu++ {
		if allowed.IsSet(cpu) {
			all = append(all, &backupThread{e, cpu, make(chan struct{})})
		}
	}
	return all
}

// isKernelPreemptible reports whether this kernel is known to interrupt its own work
// for a real-time thread.
func isKernelPreemptible() bool {
	version, _ := os.ReadFile("/proc/version")
	if strings.Contains(string(version), " PREEMPT_RT ") || strings.Contains(string(version), " PREEMPT ") {
		return true
	}
	// With PREEMPT_DYNAMIC the model is chosen at boot (kernel/sched/debug.c). The one in use
	// is in parentheses.
	mode, _ := os.ReadFile("/sys/kernel/debug/sched/preempt")
	return strings.Contains(string(mode), "(full)") || strings.Contains(string(mode), "(lazy)")
}

// Ready is closed when ticks are watched.
func (b *backupThread) Ready() <-chan struct{} { return b.ready }

func (b *backupThread) String() string { return fmt.Sprintf("backup thread on CPU %d", b.cpu) }

// Run watches the ticks until ctx ends.
func (b *backupThread) Run(ctx context.Context) error {
	// The thread is never unlocked, so that it ends with this goroutine, and its affinity with
	// it.
	runtime.LockOSThread()
	var own unix.CPUSet
	own.Set(b.cpu)
	if err := unix.SchedSetaffinity(0, &own); err != nil {
		b.engine.log.Warn("cannot start a backup thread for the engine", "processor", b.cpu, "err", err)
		close(b.ready)
		<-ctx.Done()
		return nil
	}
	close(b.ready)
	e := b.engine
	// Wait for the engine's first turn.
	for e.turnCount.Load() == 0 && task.Pause(ctx, e.tickInterval) {
	}
	for ctx.Err() == nil {
		e.backupTakeoverDeadline.Wait()
		b.takeTurns(ctx)
	}
	return nil
}

// takeTurns runs passes of the engine's loop until the engine's own goroutine runs again.
func (b *backupThread) takeTurns(ctx context.Context) {
	e := b.engine
	for since := e.turnCount.Load(); e.turnCount.Load() == since && ctx.Err() == nil; {
		// If another thread has the lock, it is taking the turn.
		if e.turnMu.TryLock() {
			e.takeTurn()
			e.backupThreadTurns++
			e.turnMu.Unlock()
		}
		// Do not wait on the engine's poller. It stays readable while the engine is blocked,
		// and a real-time thread that spins would keep the lock's holder from its processor.
		sleepOnThread(e.tickInterval / backupTurnsPerTick)
	}
}

// sleepOnThread sleeps without the help of another thread, which might be stuck on the blocked
// processor. Go's timers need another thread to wake the sleeper, and a rawsys.Deadline would
// hand this goroutine's scheduler context (P) to another thread.
func sleepOnThread(d time.Duration) {
	t := unix.NsecToTimespec(int64(d))
	// If a signal interrupts the sleep, the next turn is merely early.
	_ = unix.ClockNanosleep(unix.CLOCK_MONOTONIC, 0, &t, nil)
}
