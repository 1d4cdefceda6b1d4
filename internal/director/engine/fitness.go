package engine

import (
	"context"
	"fmt"
	"time"
)

const (
	fitnessEvery = time.Second
	// troubleLasts is for how long something that happened counts as trouble;
	// only what keeps happening for longer than hysteresis moves a share.
	troubleLasts = 5 * time.Second
	// hysteresis is for how long there must be trouble, or none, to move a share.
	hysteresis = 10 * time.Second
	// lateWindow is of how many seconds late ticks are counted, and lateShare
	// the part of all ticks that is too much.
	lateWindow = 5
	lateShare  = 0.25
)

// A fitness judges whether this director serves worse than a healthy one would:
// it then gives its share away, as long as a healthy one is there.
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

// lasts follows what judge says, and returns whether it has been trouble for long
// enough to move a share, or is certain.
func (f *fitness) lasts(now time.Duration, trouble, certain bool) bool {
	f.worse = f.worse || certain
	switch {
	case trouble == f.worse:
		f.other = false
	case !f.other: // what came before is not known: this machine may have stood still
		f.other, f.since = true, now
	case now-f.since >= hysteresis:
		f.worse, f.other = trouble, false
	}
	return f.worse
}

// A condition is what fitness judges.
type condition struct {
	late     uint64 // ticks that were late in this life of the protocol
	resets   uint64 // of the kernel's table, ever
	overruns uint64 // packets that the queues had no room for, ever
	syncd    string // what is wrong with the own syncd, or ""
	broken   string // what in the kernel is not as it must be, or ""
}

// judge is called each second, and returns what makes this director worse than
// a healthy one, or "".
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
		f.late = 0 // a new life began, for another division of the share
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
		return fmt.Sprintf("another program keeps changing the nftables table, %d times so far", c.resets)
	case overrun:
		return "packets arrive faster than the nfqueue backend can filter them"
	case float64(late) >= lateShare*ticks:
		return fmt.Sprintf("too little processor time: %d of %d ticks were late", late, int(ticks))
	}
	return ""
}

// watchFitness judges until ctx ends.
func (e *Engine) watchFitness(ctx context.Context) error {
	tick := time.NewTicker(fitnessEvery)
	defer tick.Stop()
	f := fitness{interval: e.interval}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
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
}
