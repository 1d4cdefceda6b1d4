package engine

import (
	"saru/internal/saru/probe"
	"saru/internal/saru/services"
)

// A rating holds the reasons to reduce this director's share. The engine owns it.
type rating struct {
	weight uint16     // as set by the operator
	unfit  string     // why it serves worse than a healthy one, or ""
	worse  bool       // that has lasted for long enough to move a share
	part   probe.Part // as the probes allow
	trial  uint16     // its weight for the part Trial

	filling services.Filling
}

// whyLess says why this director's share is small, or "".
func (r *rating) whyLess() string {
	if r.filling == services.NoServices {
		return r.filling.WaitsFor()
	}
	if r.part == probe.None {
		return "clients get nothing through it"
	}
	return r.unfit
}

// trialBuckets is about how many buckets a trial has: clients' connections of these may
// fail.
const trialBuckets = 2

// costlyTrial reports whether a trial takes more than a quarter of this director's weight.
// Small weights cannot be divided any further.
func (r *rating) costlyTrial() bool { return 4*r.trial > r.weight }

// asks returns the weight to announce, and whether the director shall have no share. A
// director that serves nobody has the least weight as well: degraded directors give up their
// seats one after another, and share by weight if all are degraded. Beside such directors
// only, a trial at the rank of a healthy one would draw all buckets.
func (r *rating) asks(besideHealthy bool) (weight uint16, out bool) {
	switch {
	case r.part == probe.None, r.filling == services.NoServices, r.part == probe.Trial && !besideHealthy:
		return 1, true
	case r.part == probe.Trial:
		return max(1, r.trial), false
	}
	return r.weight, false
}
