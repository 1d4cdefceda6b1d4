package capacity

import (
	"context"
	"time"
)

const (
	// auditInterval is the pause between two passes of syncd's audit.
	auditInterval     = 5 * time.Second
	auditPollInterval = 200 * time.Millisecond
)

// awaitQuietTime returns when no pass of syncd's audit is expected for the duration d. A pass
// within so short a load would count many times its long-term cost, which syncd limits to 2 % of
// a processor.
func (s *site) awaitQuietTime(ctx context.Context, d time.Duration) error {
	if !s.System.hasDaemons() || s.wire.now()+d < s.quietUntil {
		return nil
	}
	first, err := s.readSyncd(ctx)
	deadline := s.wire.now() + auditInterval + time.Second
	s.wait(s.quietUntil - s.wire.now())
	for last := first; err == nil && last.auditPasses == first.auditPasses && s.wire.now() < deadline; {
		s.wait(auditPollInterval)
		last, err = s.readSyncd(ctx)
	}
	s.quietUntil = s.wire.now() + auditInterval - auditPollInterval
	return err
}
