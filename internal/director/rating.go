package director

import (
	"slices"
	"time"

	"saru/internal/probe"
	"saru/membership"
)

// A rating is what makes this director's share smaller than people asked for. It
// belongs to the engine.
type rating struct {
	weight uint16     // as people asked for
	unfit  string     // why it serves worse than a healthy one, or ""
	worse  bool       // that has lasted for long enough to move a share
	part   probe.Part // what it shall have, as clients are answered through it
	trial  uint16     // its weight for the part Trial

	filling filling
}

// whyLess says why this director's share is small, or "".
func (r *rating) whyLess() string {
	if r.filling == noServices {
		return r.filling.waitsFor()
	}
	if r.part == probe.None {
		return "clients get nothing through it"
	}
	return r.unfit
}

// trialBuckets is about how many buckets a trial has: clients' connections of these may
// fail.
const trialBuckets = 2

// give changes the part that this director shall have.
func (e *Engine) give(now time.Duration, part probe.Part) {
	if part == probe.Trial {
		others := 0
		for _, m := range e.core.Snapshot(now).Members[1:] {
			if m.Role == "director" && m.State != membership.Left.String() {
				others += m.Weight
			}
		}
		e.trial = uint16(min(int(e.weight), (trialBuckets*others+e.config.Buckets-1)/e.config.Buckets))
	}
	e.part = part
	e.rate(now)
}

// costlyTrial reports whether a trial takes more than a quarter of this director's weight.
// Small weights cannot be divided any further.
func (r *rating) costlyTrial() bool { return 4*r.trial > r.weight }

// rate tells the protocol what the rating says.
func (e *Engine) rate(now time.Duration) {
	weight, out := e.asks(e.part == probe.Trial && e.anotherIsHealthy(now))
	e.core.SetWeight(now, weight)
	e.core.SetDegraded(now, out || e.worse || len(e.broken) > 0)
}

// asks returns the weight to announce, and whether the director shall have no share. A
// director that serves nobody has the least weight as well: degraded directors give up their
// seats one after another, and share by weight if all are degraded. Beside such directors
// only, a trial at the rank of a healthy one would draw all buckets.
func (r *rating) asks(besideHealthy bool) (weight uint16, out bool) {
	switch {
	case r.part == probe.None, r.filling == noServices, r.part == probe.Trial && !besideHealthy:
		return 1, true
	case r.part == probe.Trial:
		return max(1, r.trial), false
	}
	return r.weight, false
}

func (e *Engine) anotherIsHealthy(now time.Duration) bool {
	return slices.ContainsFunc(e.core.Snapshot(now).Members[1:], func(m membership.MemberInfo) bool {
		return m.Role == "director" && m.State == membership.Ready.String()
	})
}

// setGate is membership.Core.SetGate for a director that also needs its IPVS filled.
func (e *Engine) setGate(now time.Duration, full, cold bool) {
	e.core.SetGate(now, full && e.filling == filled, cold && e.filling != noServices)
}
