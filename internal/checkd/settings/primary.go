package settings

import (
	"slices"

	"saru/health"
	"saru/internal/checkd/choice"
)

// validateOnePrimary refuses what contradicts primary = true. It names only the first such key.
func (b *builder) validateOnePrimary(f *Service, s *health.Service) {
	hasServer := func(holds func(health.Server) bool) bool { return slices.ContainsFunc(s.Servers, holds) }
	hasCheck := func(holds func(*health.TargetCheck) bool) bool {
		return hasServer(func(r health.Server) bool { return slices.ContainsFunc(r.Probes, holds) })
	}
	switch {
	case len(b.errors.places) > 0:
		// A misspelt check, for example, would look like a server without one.
	case s.FailOpen:
		b.Errorf(f.KeyLine("fail_open"), "fail_open = true would send the clients of a service with primary = true to its standbys; remove fail_open")
	case s.Quorum > 1:
		b.Errorf(f.KeyLine("quorum"), "a service with primary = true uses only one server; remove quorum")
	case s.Hysteresis > 0:
		b.Errorf(f.KeyLine("hysteresis"), "a service with primary = true uses only one server; remove hysteresis")
	case hasCheck(func(p *health.TargetCheck) bool { return p.Check.ReportsLoad() }):
		b.Errorf(f.KeyLine("check"), "a service with primary = true has no weights from load; remove the check that reports a load")
	case s.SlowStart > 0:
		b.Errorf(f.KeyLine("slow_start"), "with primary = true, a new primary gets all clients at once; remove slow_start")
	case hasServer(func(r health.Server) bool { return r.Quiesce }):
		b.Errorf(f.KeyLine("quiesce"), "with primary = true, quiesce would let open connections write to a former primary; remove quiesce")
	case b.dnsPoolsByService[s.ID] != nil:
		b.Errorf(f.KeyLine("servers"), "primary = true does not work with resolve=; list the servers")
	case len(s.Servers) > choice.MaxServers:
		b.Errorf(f.KeyLine("servers"), "a service with primary = true has %d servers; list at most %d", len(s.Servers), choice.MaxServers)
	case hasServer(func(r health.Server) bool { return len(r.Probes) == 0 }):
		b.Errorf(f.KeyLine("primary"), "primary = true needs a check that passes only on the primary; give every server that check")
	case hasCheck(func(p *health.TargetCheck) bool { return p.Check.Connects > 0 }):
		b.Errorf(f.KeyLine("check"), "with primary = true, a plain connect would pass on a standby too; remove connects from the check")
	case s.Fallback != nil && hasServer(func(r health.Server) bool { return r.Addr == s.Fallback.Addr }):
		b.Errorf(f.KeyLine("fallback"), "with primary = true, a fallback among the servers could be a second primary; name another server, or remove fallback")
	}
}
