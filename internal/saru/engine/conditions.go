package engine

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"saru/internal/saru/local"
	"saru/internal/saru/probe"
	"saru/internal/saru/services"
	"saru/membership"
)

// SetSyncd records syncd's state. To join, the director also needs its IPVS filled.
func (e *Engine) SetSyncd(ctx context.Context, s local.SyncdState) {
	e.post(ctx, func(now time.Duration) {
		e.syncd = s
		e.core.SetGate(now, s.Full && e.filling == services.Filled, s.Cold && e.filling != services.NoServices)
	})
}

// SetFilling records how far IPVS is configured for the share.
func (e *Engine) SetFilling(ctx context.Context, f services.Filling) {
	e.post(ctx, func(now time.Duration) {
		e.filling = f
		e.rate(now)
	})
}

// SetWeight sets the weight that the operator asks for.
func (e *Engine) SetWeight(ctx context.Context, weight int) error {
	return e.ask(ctx, func(now time.Duration) {
		e.weight = uint16(weight)
		e.rate(now)
	})
}

// SetPart sets the part of its share that probes allow this director. It reports whether a
// trial is costly: see probe.Standing.
func (e *Engine) SetPart(ctx context.Context, part probe.Part) (costly bool, err error) {
	return query(ctx, e, func(now time.Duration) bool {
		e.give(now, part)
		return e.costlyTrial()
	})
}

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

// SetLink records whether something works that the share cannot serve without: an
// interface or a table. The share is closed while one of them fails, or while it is
// held.
func (e *Engine) SetLink(ctx context.Context, name string, up bool) {
	e.post(ctx, func(now time.Duration) {
		if up {
			delete(e.noLink, name)
		} else {
			e.noLink[name] = true
		}
		if !e.held {
			e.core.SetLink(now, len(e.noLink) == 0)
		}
	})
}

// SetBroken records a fault that degrades the share, under the name what. An empty says
// clears it.
func (e *Engine) SetBroken(ctx context.Context, what, says string) {
	e.post(ctx, func(now time.Duration) {
		if says == "" {
			delete(e.broken, what) // watchFitness updates the core
			return
		}
		e.broken[what], e.unfit = says, says
		e.rate(now)
	})
}

// isBroken lists the faults of SetBroken, or returns "".
func (e *Engine) isBroken() string {
	return strings.Join(slices.Sorted(maps.Values(e.broken)), "; ")
}

// rate passes the rating to the core.
func (e *Engine) rate(now time.Duration) {
	weight, out := e.asks(e.part == probe.Trial && e.anotherIsHealthy(now))
	e.core.SetWeight(now, weight)
	e.core.SetDegraded(now, out || e.worse || len(e.broken) > 0)
}

func (e *Engine) anotherIsHealthy(now time.Duration) bool {
	return slices.ContainsFunc(e.core.Snapshot(now).Members[1:], func(m membership.MemberInfo) bool {
		return m.Role == "director" && m.State == membership.Ready.String()
	})
}
