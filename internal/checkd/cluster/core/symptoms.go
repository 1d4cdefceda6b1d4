package core

import "saru/health"

// symptomCounts counts how this director's runs of a check fail, which decides between servers that have
// all failed. A verdict's cause cannot tell, since it stays as it was while the server stays down.
type symptomCounts struct {
	runs int
	// silentRuns and unconnectedRuns count the latest runs in a row.
	silentRuns, unconnectedRuns int
}

func (s *symptomCounts) add(r *CheckResult) {
	s.runs++
	s.silentRuns++
	s.unconnectedRuns++
	if r.DidServerAnswer || r.Status == health.Up {
		s.silentRuns = 0
	}
	if !r.CannotConnect {
		s.unconnectedRuns = 0
	}
}

// updateSymptoms passes the symptoms of a failed check on to the table. Like a failure, a symptom needs
// fall runs, so that a busy server keeps its clients. Before the first run a server counts as silent.
func (c *Core) updateSymptoms(p *checkState) {
	var next health.Symptoms
	if _, isProgram := p.Check.Protocol.(*health.Program); p.verdictStatus() == health.Down && !isProgram {
		needed := min(p.symptoms.runs, p.Check.Fall)
		next.IsSilent = p.symptoms.silentRuns >= needed
		next.CannotConnect = p.symptoms.unconnectedRuns >= max(needed, 1)
	}
	if next == c.state.Symptoms[p.ID] {
		return
	}
	c.state.Symptoms[p.ID] = next
	for _, u := range p.dependentServers {
		c.invalidateEntry(u.service)
	}
}
