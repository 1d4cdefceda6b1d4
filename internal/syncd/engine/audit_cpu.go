package engine

import (
	"context"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/task"
)

// A pacer is a token bucket for one goroutine's CPU time. It fills at the rate
// share, up to burst. In any period t the work uses at most share*t + burst, plus
// one slice.
type pacer struct {
	share   float64
	burst   time.Duration
	cpu     func() time.Duration // CPU time of the thread so far
	granted time.Duration        // not used yet; negative: owed
	used    time.Duration        // in all
	at      time.Time
	cpuAt   time.Duration
}

func newPacer(share float64, burst time.Duration, cpu func() time.Duration) *pacer {
	return &pacer{share: share, burst: burst, cpu: cpu, granted: burst}
}

// start begins to measure the calling thread.
func (p *pacer) start() { p.at, p.cpuAt = time.Now(), p.cpu() }

// account credits the elapsed time and charges the CPU time used.
func (p *pacer) account() {
	now, cpu := time.Now(), p.cpu()
	used := cpu - p.cpuAt
	p.used += used
	p.granted = min(p.burst, p.granted+time.Duration(p.share*float64(now.Sub(p.at)))) - used
	p.at, p.cpuAt = now, cpu
}

// afford waits until the budget reaches d, or burst if that is less. It returns
// false if ctx ended.
func (p *pacer) afford(ctx context.Context, d time.Duration) bool {
	p.account()
	d = min(d, p.burst)
	for p.granted < d {
		if !task.Pause(ctx, time.Duration(float64(d-p.granted)/p.share)+1) {
			return false
		}
		p.account()
	}
	return ctx.Err() == nil
}

// threadCPU is the CPU time of the calling thread, in user space and in the
// kernel.
func threadCPU() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &ts); err != nil {
		return 0
	}
	return time.Duration(ts.Nano())
}
