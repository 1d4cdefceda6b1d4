package fault

import "cmp"

// Fitness is how able a director is to serve. The zero Fitness is that of a director
// without faults.
type Fitness struct {
	// Closed means that the director must admit no packet.
	Closed bool
	// Degraded means that Definite or Transient faults count, after the hysteresis.
	Degraded bool
	// Outage and OnTrial mean that the director has a fault of that Kind.
	Outage, OnTrial bool
	// Reason explains why the director is degraded. It may be empty while the director
	// recovers or is on trial.
	Reason string

	// Join is the strictest rule of all faults.
	Join JoinRule
	// JoinReason explains the first fault that restricts joining and is not Unlisted.
	JoinReason string
}

// Fitness derives the director's fitness from the table.
func (t *Table) Fitness() Fitness {
	fit := Fitness{Degraded: t.degraded.value || t.hasNewDefinite}
	for _, f := range t.faults {
		fit.Closed = fit.Closed || f.Effect == Close
		fit.OnTrial = fit.OnTrial || f.degradesAs(OnTrial)
		if f.degradesAs(Outage) && !fit.Outage {
			fit.Outage, fit.Reason = true, f.Text()
		}
		fit.Join = max(fit.Join, f.Join)
		if f.Join != JoinAlways && !f.Unlisted && fit.JoinReason == "" {
			fit.JoinReason = f.Text()
		}
	}
	fit.Reason = cmp.Or(fit.Reason, t.reason)
	return fit
}

// Advertise returns the weight and the degraded flag for the director's heartbeats. weight
// is the operator's choice, and trialWeight is the weight that yields a few buckets.
//
// A director with an outage advertises the least weight, besides being degraded. Degraded
// directors give up their seats one after another, and share by weight if all are degraded.
//
// A director on trial counts as healthy only if it has a healthy peer. As the only healthy
// director it would get all buckets, whatever its weight.
func (f Fitness) Advertise(weight, trialWeight uint16, hasHealthyPeer bool) (advertised uint16, degraded bool) {
	switch {
	case f.Outage, f.OnTrial && !hasHealthyPeer:
		return 1, true
	case f.OnTrial:
		return max(1, trialWeight), f.Degraded
	}
	return weight, f.Degraded
}
