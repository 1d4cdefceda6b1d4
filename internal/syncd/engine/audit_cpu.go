package engine

import (
	"context"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/task"
)

// A cpuLimiter is a token bucket for one goroutine's CPU time. It fills at rate, up to burst.
// In any period t the work uses at most rate*t + burst, plus one slice.
type cpuLimiter struct {
	rate  float64
	burst time.Duration
	// readCPU returns the CPU time that the thread has used so far.
	readCPU func() time.Duration
	// budget is the CPU time that may still be used. It is negative after an overrun.
	budget time.Duration
	// used is the CPU time used since start.
	used time.Duration
	// accountedAt and accountedCPU are the time and the CPU time at the last call of account.
	accountedAt  time.Time
	accountedCPU time.Duration
}

func newCPULimiter(rate float64, burst time.Duration, cpu func() time.Duration) *cpuLimiter {
	return &cpuLimiter{rate: rate, burst: burst, readCPU: cpu, budget: burst}
}

// start begins to measure the calling thread.
func (p *cpuLimiter) start() { p.accountedAt, p.accountedCPU = time.Now(), p.readCPU() }

// account credits the elapsed time and charges the CPU time used.
func (p *cpuLimiter) account() {
	now, cpu := time.Now(), p.readCPU()
	used := cpu - p.accountedCPU
	p.used += used
	p.budget = min(p.burst, p.budget+time.Duration(p.rate*float64(now.Sub(p.accountedAt)))) - used
	p.accountedAt, p.accountedCPU = now, cpu
}

// waitForBudget waits until the budget reaches d, or burst if that is less. It returns false
// if ctx ended.
func (p *cpuLimiter) waitForBudget(ctx context.Context, d time.Duration) bool {
	p.account()
	d = min(d, p.burst)
	for p.budget < d {
		if !task.Pause(ctx, time.Duration(float64(d-p.budget)/p.rate)+1) {
			return false
		}
		p.account()
	}
	return ctx.Err() == nil
}

// threadCPUTime is the CPU time of the calling thread, in user space and in the
// kernel.
func threadCPUTime() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &ts); err != nil {
		return 0
	}
	return time.Duration(ts.Nano())
}
