package engine

import (
	"context"
	"fmt"
	"time"

	"saru/internal/task"
)

const (
	fitnessEvery = time.Second
	// troubleLasts is how long one incident counts as a fault. It is shorter than
	// hysteresis, so only repeated incidents move a share.
	troubleLasts = 5 * time.Second
	// hysteresis is how long a fault must last, or be gone, to move a share.
	hysteresis = 10 * time.Second
	// lateWindow is of how many seconds late ticks are counted, and lateShare
	// the part of all ticks that is too much.
	lateWindow = 5
	lateShare  = 0.25
)

// A fitness detects local faults, such as late ticks. A director with a lasting fault
// gives its share to a healthy one, if there is one.
type fitness struct {
	interval           time.Duration      // between two ticks
	recent             [lateWindow]uint64 // late ticks in each of the last seconds
	late               uint64             // ever, as counted last
	resets, overruns   uint64
	resetAt, overrunAt time.Duration

	worse bool
	other bool          // judge says other than worse
	since time.Duration // since when it does
}

// lasts applies the hysteresis, and reports whether the director is degraded. A certain
// fault counts at once.
func (f *fitness) lasts(now time.Duration, trouble, certain bool) bool {
	f.worse = f.worse || certain
	switch {
	case trouble == f.worse:
		f.other = false
	case !f.other: // count from now: this machine may have stalled before
		f.other, f.since = true, now
	case now-f.since >= hysteresis:
		f.worse, f.other = trouble, false
	}
	return f.worse
}

// A condition is the input of fitness.judge.
type condition struct {
	late     uint64 // late ticks of the current core
	resets   uint64 // of the kernel's table, ever
	overruns uint64 // packets that the queues had no room for, ever
	syncd    string // the local syncd's fault, or ""
	broken   string // kernel state that cannot be restored, or ""
}

// judge returns this director's most important fault, or "". Call it once a second.
func (f *fitness) judge(now time.Duration, c condition) string {
	since := func(at *time.Duration, was *uint64, is uint64) bool {
		if is > *was {
			*at = now
		}
		*was = is
		return *at != 0 && now-*at < troubleLasts
	}
	reset, overrun := since(&f.resetAt, &f.resets, c.resets), since(&f.overrunAt, &f.overruns, c.overruns)
	copy(f.recent[1:], f.recent[:])
	if c.late < f.late {
		f.late = 0 // the core restarted with another division
	}
	f.recent[0], f.late = c.late-f.late, c.late
	var late uint64
	for _, n := range f.recent {
		late += n
	}
	ticks := float64(lateWindow*time.Second) / float64(f.interval)
	switch {
	case c.broken != "":
		return c.broken
	case c.syncd != "":
		return "syncd: " + c.syncd
	case reset:
		return fmt.Sprintf("another program keeps changing the packet filter, %d times so far", c.resets)
	case overrun:
		return "packets arrive faster than the nfqueue backend can filter them"
	case float64(late) >= lateShare*ticks:
		return fmt.Sprintf("too little processor time: %d of %d ticks were late", late, int(ticks))
	}
	return ""
}

// watchFitness judges until ctx ends.
func (e *Engine) watchFitness(ctx context.Context) error {
	f := fitness{interval: e.interval}
	for task.NextRound(ctx, fitnessEvery) {
		var overruns uint64
		if e.filter != nil && e.queued {
			if st, err := e.filter.Stats(); err == nil {
				overruns = st.Overruns
			}
		}
		// It fails only when ctx has ended.
		_ = e.ask(ctx, func(now time.Duration) {
			c := condition{late: e.core.Snapshot(now).Stats.LateTicks, overruns: overruns, syncd: e.syncd.Degraded, broken: e.isBroken()}
			if e.applier != nil {
				c.resets = e.applier.resets
			}
			e.unfit = f.judge(now, c)
			e.worse = f.lasts(now, e.unfit != "", c.broken != "")
			e.rate(now)
		})
	}
	return nil
}
