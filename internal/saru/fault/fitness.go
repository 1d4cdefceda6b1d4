package fault

import (
	"cmp"
	"strings"
)

// Fitness is how able a director is to serve. The zero Fitness is that of a director
// without faults.
type Fitness struct {
	// MustCloseShare means that the director must admit no packet.
	MustCloseShare bool
	// IsDegraded means that faults with EffectDegrade or EffectDegradeLater are
	// in effect, after the hysteresis.
	IsDegraded bool
	// HasOutage and IsOnTrial mean that the director has a fault with EffectOutage
	// or EffectTrial.
	HasOutage, IsOnTrial bool
	// FailedTrackers counts the faults with EffectFailTracker and EffectWithdraw.
	// IsWithdrawn means that there is one of the latter.
	FailedTrackers int
	IsWithdrawn    bool
	// DegradedReason explains why the director is degraded. It may be empty while the director
	// recovers or is on trial.
	DegradedReason string

	// JoinRule is the strictest JoinRule among the active faults.
	JoinRule JoinRule
	// JoinDelayReason is the text of the first fault that keeps the director from joining and
	// is not hidden from the status.
	JoinDelayReason string
}

// Fitness derives the director's fitness from the table.
func (t *Table) Fitness() Fitness {
	fit := Fitness{IsDegraded: t.degradedDebouncer.stableValue || t.hasNewImmediateFault}
	var trackerReasons []string
	for _, f := range t.faults {
		switch f.Effect() {
		case EffectFailTracker, EffectWithdraw:
			fit.FailedTrackers++
			fit.IsWithdrawn = fit.IsWithdrawn || f.Effect() == EffectWithdraw
			trackerReasons = append(trackerReasons, f.Message)
		case EffectCloseShare:
			fit.MustCloseShare = true
		case EffectTrial:
			fit.IsOnTrial = true
		case EffectOutage:
			fit.HasOutage = true
			fit.DegradedReason = cmp.Or(fit.DegradedReason, f.Text())
		}
		fit.JoinRule = max(fit.JoinRule, f.JoinRule)
		if f.JoinRule != JoinAlways && !f.IsHiddenFromStatus && fit.JoinDelayReason == "" {
			fit.JoinDelayReason = f.Text()
		}
	}
	fit.DegradedReason = cmp.Or(strings.Join(trackerReasons, "; "), fit.DegradedReason, t.degradedReason)
	return fit
}

// AdvertisedWeight returns the weight and the degraded flag for the director's heartbeats. weight
// is the operator's choice, and trialWeight is the weight that yields a few buckets.
//
// A director with an outage advertises the least weight, besides being degraded. The weight
// matters, because degraded directors give up their buckets only one after another, and divide
// them by weight if all are degraded.
//
// A director on trial counts as healthy only if it has a healthy peer. As the only healthy
// director it would get all buckets, whatever its weight.
func (f Fitness) AdvertisedWeight(weight, trialWeight uint16, hasHealthyPeer bool) (advertised uint16, degraded bool) {
	switch {
	case f.HasOutage:
		return 1, true
	case f.IsOnTrial && !hasHealthyPeer:
		return 1, true
	case f.IsOnTrial:
		return max(1, trialWeight), f.IsDegraded
	}
	return weight, f.IsDegraded
}
