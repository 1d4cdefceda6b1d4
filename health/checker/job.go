package checker

import (
	"encoding/binary"
	"time"

	"saru/health"
)

// A Job is a probe that runs once in each of its intervals.
type Job struct {
	Probe *health.TargetCheck

	// Phase shifts the runs by this part of the interval, from 0 to below 1. The times
	// follow from the probe's ID and the wall clock, so two directors with phases 0 and
	// 0.5 take turns. If their clocks differ, only that spacing suffers.
	Phase float64
}

// Runs start in batches, because waking the process costs more than a check does.
const (
	batchEvery   = 100 * time.Millisecond
	leastBatches = 10 // in an interval
)

// wait returns the time from now to the job's next turn: above 0, at most the interval.
func (j Job) wait(now time.Time) time.Duration {
	interval := j.Probe.Check.Interval
	offset := time.Duration(binary.BigEndian.Uint64(j.Probe.ID[8:]) % uint64(interval))
	offset += time.Duration(j.Phase * float64(interval))
	offset = offset.Truncate(min(batchEvery, interval/leastBatches))
	past := (time.Duration(now.UnixNano()) - offset) % interval
	return interval - (past+interval)%interval
}

// waitAfterRun is like wait, but skips a turn that would follow a run too closely.
func (j Job) waitAfterRun(now time.Time) time.Duration {
	rest := j.Probe.Check.Interval / 4
	return rest + j.wait(now.Add(rest))
}
