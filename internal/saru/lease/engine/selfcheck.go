package engine

import (
	"context"
	"time"

	"saru/internal/base/task"
	"saru/internal/saru/fault"
)

const (
	// incidentLifetime is how long one incident counts as a fault. It is shorter than
	// fault.Hysteresis, so only repeated incidents move a share.
	incidentLifetime = 5 * time.Second
	// lateTickWindowSeconds is the time over which late ticks are counted.
	lateTickWindowSeconds = 5
	// maxLateTickFraction is the fraction of late ticks at which the director has a fault.
	maxLateTickFraction = 0.25
)

// A selfCheck detects faults from the engine's own counters: late ticks, repeated replacements
// of the filter, and overruns of the nfqueue backend.
type selfCheck struct {
	tickInterval time.Duration
	// lateTicksPerSecond has the number of late ticks in each of the last seconds, newest first.
	lateTicksPerSecond [lateTickWindowSeconds]uint64
	// lastLateTickTotal is the core's counter as of the last check.
	lastLateTickTotal                 uint64
	filterReplacements, queueOverruns incidentCounter
}

// selfCheckCounters is the input of a selfCheck.
type selfCheckCounters struct {
	// lateTicks counts the late ticks of the current core.
	lateTicks uint64
	// filterReplacements counts the replacements of the filter since the start.
	filterReplacements uint64
	// queueOverruns counts the packets that the filter had no room for, since the start.
	queueOverruns uint64
}

// An incidentCounter remembers when a counter last grew.
type incidentCounter struct {
	lastCount      uint64
	lastIncreaseAt time.Duration
}

// update takes the counter's value, and reports whether it grew within incidentLifetime.
func (c *incidentCounter) update(now time.Duration, count uint64) (isRecent bool) {
	if count > c.lastCount {
		c.lastIncreaseAt = now
	}
	c.lastCount = count
	return c.lastIncreaseAt != 0 && now-c.lastIncreaseAt < incidentLifetime
}

// detectFaults returns one Fault for each of the three counters. A Fault without a message
// means that all is well. Call it once a second.
func (s *selfCheck) detectFaults(now time.Duration, c selfCheckCounters) []fault.Fault {
	report := func(source fault.Source, isActive bool, impact, message, remedy string) fault.Fault {
		f := fault.Fault{Source: source, Harm: fault.HarmPassing}
		if isActive {
			f.Impact = impact
			f.Message = message
			f.Remedy = remedy
		}
		return f
	}
	late, ticks := s.countLateTicks(c.lateTicks), float64(lateTickWindowSeconds*time.Second)/float64(s.tickInterval)
	return []fault.Fault{
		report(fault.SourceFilterReplacements, s.filterReplacements.update(now, c.filterReplacements),
			"its clients may lose packets", "another program has changed saru's packet filter", "make the firewall's reload leave saru's table alone"),
		report(fault.SourceQueueOverruns, s.queueOverruns.update(now, c.queueOverruns),
			"its clients lose packets", "packets arrive faster than the nfqueue backend can filter them", "use another share.backend, or add a director"),
		report(fault.SourceLateTicks, float64(late) >= maxLateTickFraction*ticks,
			"a false failover may happen", "too little CPU time: saru's heartbeats are often late", "lower the machine's load, or raise timing.lease"),
	}
}

// countLateTicks takes the total number of late ticks so far, and returns how many occurred in
// the last lateTickWindowSeconds.
func (s *selfCheck) countLateTicks(total uint64) (inWindow uint64) {
	if total < s.lastLateTickTotal {
		// The counter began again, because the core was replaced for a new plan.
		s.lastLateTickTotal = 0
	}
	copy(s.lateTicksPerSecond[1:], s.lateTicksPerSecond[:])
	s.lateTicksPerSecond[0], s.lastLateTickTotal = total-s.lastLateTickTotal, total
	for _, n := range s.lateTicksPerSecond {
		inWindow += n
	}
	return inWindow
}

// watchFitness runs the self-check and the hysteresis of the table of faults, until ctx ends.
func (e *Engine) watchFitness(ctx context.Context) error {
	self := selfCheck{tickInterval: e.tickInterval}
	for task.AwaitNextPeriod(ctx, fault.TickInterval) {
		var counters selfCheckCounters
		if e.filter != nil {
			counters.queueOverruns = e.filter.Overruns() // This may block, so it is outside the turn.
		}
		// The call fails only when ctx has ended.
		_ = e.queueCallAndWait(ctx, func(now time.Duration) {
			snap := e.core.Snapshot(now)
			counters.lateTicks = snap.Stats.LateTicks
			if e.applier != nil {
				counters.filterReplacements = e.applier.filterReplacements
			}
			for _, f := range self.detectFaults(now, counters) {
				// Late heartbeats do not delay a routed packet.
				if !e.packetsNeedNoLease || f.Source != fault.SourceLateTicks {
					e.setFault(now, f)
				}
			}
			e.faults.Tick(e.startedAt.Add(now))
			// An owner that has kept the share has no clients to wait for. If all had the same fault, a
			// standby must not be the first to recover.
			if e.isSingleMode && !snap.Open.Empty() {
				e.faults.EndRecovery()
			}
			e.advertiseFitness(now)
		})
	}
	return nil
}
