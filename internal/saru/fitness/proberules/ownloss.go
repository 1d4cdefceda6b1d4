package proberules

import (
	"math/bits"
	"slices"
	"time"
)

// A standby's lossy link harms no client, but its probes look like those of a service that fails in
// part. So a standby reports such timeouts only once its own link has proved good. Refusals and total
// failures are never excused.
const (
	// ownLossShowsWithin is how much later than the probes Cluster.LosesOwnPackets may show the loss.
	// It rests on about one request a second.
	ownLossShowsWithin = 15 * time.Second
	// maxOwnLossesInRow is the longest run of failed SYNs that the prober's own lossy link explains.
	maxOwnLossesInRow = 12
	// A refusal is reported until timeoutsToForgetRefusal timeouts have followed it that the prober's
	// link explains. That link prevents the run of accepted connections that would show a recovery.
	timeoutsToForgetRefusal = 40
)

// setOwnLossRules decides whether this director's link may explain the timeouts of r's next batch.
func (sc *Scheduler) setOwnLossRules(now time.Duration, r *peerRecord, c *Cluster) {
	r.rules.timeoutsForSilence = timeoutsForSilentView
	if c.LosesOwnPackets && c.ExpectsSYNACK {
		// Bursts reach this number anyway, unless the losses have used up the budget.
		r.rules.timeoutsForSilence = 2 * maxOwnLossesInRow
	}
	if r.servicesWhere((*serviceRecord).failsInPart) == 0 {
		r.lastWithoutPartialFailureAt = now
	}
	if slices.ContainsFunc(c.Directors, func(d Director) bool { return d.Name == sc.ownName && !d.HasBuckets }) {
		r.rules.losesOwnPackets = c.LosesOwnPackets
		r.rules.doubtsOwnLink = c.LosesOwnPackets || now-r.lastWithoutPartialFailureAt < ownLossShowsWithin
	}
}

// ExcusedServices returns the services that fail in part, and that Report leaves out because this
// director's own link may be the cause.
func (sc *Scheduler) ExcusedServices() (set ServiceSet) {
	for _, r := range sc.recordByDirector {
		set |= r.servicesWhere((*serviceRecord).isExcused)
	}
	return set
}

// attributeFailure decides, after a SYN has failed, whether the prober's link may be the cause.
func (s *serviceRecord) attributeFailure(o Outcome, doubtsOwnLink bool) {
	switch {
	case o != OutcomeNoReply:
		s.mayBeOwnLoss = false
		s.timeoutsUntilExcused = timeoutsToForgetRefusal
	case !doubtsOwnLink:
		s.mayBeOwnLoss = false
		s.timeoutsUntilExcused = 0
	case !s.failsInPart() || s.timeoutsUntilExcused == 1:
		s.mayBeOwnLoss = true
		s.timeoutsUntilExcused = 0
	case s.timeoutsUntilExcused > 0:
		s.timeoutsUntilExcused--
	}
}

// isExcused reports whether the service fails, but only as it would if the prober's link were lossy.
func (s *serviceRecord) isExcused() bool {
	failedRun := bits.TrailingZeros64(^s.history)
	return s.failsInPart() && s.mayBeOwnLoss && failedRun <= maxOwnLossesInRow
}

func (s *serviceRecord) failsInPart() bool { return s.isFailing && s.isAnswered() }
