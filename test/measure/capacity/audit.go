package capacity

import (
	"context"
	"time"
)

// auditInterval is the pause between two passes of syncd's audit.
const auditInterval = 5 * time.Second

// An auditWatch places the loads between the passes of syncd's audit. A pass within so short a
// load would count many times its long-term cost, which syncd limits to 2 % of a processor.
type auditWatch struct {
	// quietUntil is when the next pass may begin, by the wire's clock.
	quietUntil time.Duration
	// passes is how many the first director had made before that.
	passes uint64
}

// awaitQuietTime returns when no audit is expected for the duration d.
func (s *site) awaitQuietTime(ctx context.Context, d time.Duration) error {
	if !s.System.HasDaemons() || s.wire.now()+d < s.audits.quietUntil {
		return nil
	}
	const step = 200 * time.Millisecond
	s.wait(s.audits.quietUntil - s.wire.now())
	// The syncds were started together, so their passes are close to each other.
	var before, now state
	if err := s.readSyncd(ctx, s.directors[0], &before); err != nil {
		return err
	}
	if late := s.wire.now() - s.audits.quietUntil; s.audits.quietUntil > 0 && before.auditPasses > s.audits.passes && late < auditInterval {
		// The pass came during a trial, or a moment ago.
		s.audits.quietUntil, s.audits.passes = s.audits.quietUntil+auditInterval, before.auditPasses
		s.wait(3*step - late)
		return s.awaitQuietTime(ctx, d)
	}
	for deadline := s.wire.now() + auditInterval + step; now.auditPasses <= before.auditPasses && s.wire.now() < deadline; {
		s.wait(step)
		if err := s.readSyncd(ctx, s.directors[0], &now); err != nil {
			return err
		}
	}
	s.audits.quietUntil, s.audits.passes = s.wire.now()+auditInterval-2*step, now.auditPasses
	s.wait(step)
	return nil
}
