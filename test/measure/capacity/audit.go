package capacity

import (
	"context"
	"time"
)

const (
	// auditInterval is the pause between two passes of syncd's audit.
	auditInterval = 5 * time.Second
	// The syncds were started together, so their passes lie within auditSpread.
	auditSpread       = time.Second
	auditPollInterval = 250 * time.Millisecond
)

// awaitQuietTime returns when no pass of syncd's audit is expected for the duration d. A pass
// within so short a load would count many times its long-term cost, which syncd limits to 2 % of
// a processor.
func (s *site) awaitQuietTime(ctx context.Context, d time.Duration) error {
	if !s.System.HasDaemons() || s.wire.now()+d < s.quietUntil {
		return nil
	}
	s.wait(s.quietUntil - s.wire.now())
	passes, err := s.countAuditPasses(ctx)
	lastPassAt, passesAtStart := s.wire.now(), passes
	for patience := auditInterval + auditSpread; err == nil && s.wire.now()-lastPassAt < patience; {
		s.wait(auditPollInterval)
		before := passes
		if passes, err = s.countAuditPasses(ctx); passes > before {
			lastPassAt, patience = s.wire.now(), 2*auditPollInterval
		}
		if passes-passesAtStart >= uint64(s.Directors) {
			break
		}
	}
	s.quietUntil = lastPassAt + auditInterval - auditSpread
	if s.Directors <= 2 {
		s.quietUntil += auditSpread - 2*auditPollInterval
	}
	return err
}

func (s *site) countAuditPasses(ctx context.Context) (passes uint64, err error) {
	for _, d := range s.directors {
		var st state
		if err := s.readSyncd(ctx, d, &st); err != nil {
			return 0, err
		}
		passes += st.auditPasses
	}
	return passes, nil
}
