package engine

import (
	"context"
	"fmt"
	"time"

	"saru/internal/saru/fault"
	"saru/internal/task"
)

const (
	// incidentLifetime is how long one incident counts as a fault. It is shorter than
	// fault.Hysteresis, so only repeated incidents move a share.
	incidentLifetime = 5 * time.Second
	// lateWindowSeconds is the time over which late ticks are counted.
	lateWindowSeconds = 5
	// maxLateFraction is the fraction of late ticks at which the director has a fault.
	maxLateFraction = 0.25
)

// A selfCheck is the detector of the faults that show in the engine's own counters.
type selfCheck struct {
	tickInterval time.Duration
	// recentLateTicks has the number of late ticks in each of the last seconds, newest first.
	recentLateTicks [lateWindowSeconds]uint64
	// lateTicks is the core's counter as of the last check.
	lateTicks        uint64
	resets, overruns incidentCounter
}

// selfCheckCounters is the input of a selfCheck.
type selfCheckCounters struct {
	// lateTicks counts the late ticks of the current core.
	lateTicks uint64
	// resets counts the replacements of the filter since the start.
	resets uint64
	// overruns counts the packets that the filter had no room for, since the start.
	overruns uint64
}

// An incidentCounter remembers when a counter last grew.
type incidentCounter struct {
	count  uint64
	grewAt time.Duration
}

// update takes the counter's value, and reports whether it grew within incidentLifetime.
func (c *incidentCounter) update(now time.Duration, count uint64) (isRecent bool) {
	if count > c.count {
		c.grewAt = now
	}
	c.count = count
	return c.grewAt != 0 && now-c.grewAt < incidentLifetime
}

// check returns a report for each of its sources, active or not. Call it once a second.
func (s *selfCheck) check(now time.Duration, c selfCheckCounters) []fault.Fault {
	report := func(source fault.Source, isActive bool, format string, args ...any) fault.Fault {
		f := fault.Fault{Source: source, Effect: fault.Degrade, Kind: fault.Transient}
		if isActive {
			f.Message = fmt.Sprintf(format, args...)
		}
		return f
	}
	late, ticks := s.countLateTicks(c.lateTicks), float64(lateWindowSeconds*time.Second)/float64(s.tickInterval)
	return []fault.Fault{
		report(fault.FilterResets, s.resets.update(now, c.resets), "another program keeps changing the packet filter, %d times so far", c.resets),
		report(fault.Overruns, s.overruns.update(now, c.overruns), "packets arrive faster than the nfqueue backend can filter them"),
		report(fault.LateTicks, float64(late) >= maxLateFraction*ticks, "too little processor time: %d of %d ticks were late", late, int(ticks)),
	}
}

// countLateTicks takes the core's counter, and returns the late ticks in the window.
func (s *selfCheck) countLateTicks(total uint64) (inWindow uint64) {
	if total < s.lateTicks {
		s.lateTicks = 0 // The core restarted with another shape.
	}
	copy(s.recentLateTicks[1:], s.recentLateTicks[:])
	s.recentLateTicks[0], s.lateTicks = total-s.lateTicks, total
	for _, n := range s.recentLateTicks {
		inWindow += n
	}
	return inWindow
}

// watchFitness runs the self-check and the hysteresis of the table of faults, until ctx ends.
func (e *Engine) watchFitness(ctx context.Context) error {
	self := selfCheck{tickInterval: e.interval}
	for task.AwaitNextPeriod(ctx, fault.TickInterval) {
		var counters selfCheckCounters
		if e.filter != nil {
			counters.overruns = e.filter.Overruns() // This may block, so it is outside the turn.
		}
		// The call fails only when ctx has ended.
		_ = e.postAndWait(ctx, func(now time.Duration) {
			counters.lateTicks = e.core.Snapshot(now).Stats.LateTicks
			if e.applier != nil {
				counters.resets = e.applier.filterResets
			}
			for _, f := range self.check(now, counters) {
				e.setFault(now, f)
			}
			e.faults.Tick(e.start.Add(now))
			e.advertiseFitness(now)
		})
	}
	return nil
}
