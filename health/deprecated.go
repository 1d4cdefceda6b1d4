package health

import (
	"net/netip"
	"time"
)

// Probe is the former name of TargetCheck.
//
// Deprecated: Use TargetCheck.
type Probe = TargetCheck

// ProbeID is the former name of TargetCheckID.
//
// Deprecated: Use TargetCheckID.
type ProbeID = TargetCheckID

// Prober is the former name of TargetCheckBuilder.
//
// Deprecated: Use TargetCheckBuilder.
type Prober = TargetCheckBuilder

// Lone is the former name of LoneVerdicts.
//
// Deprecated: Use LoneVerdicts.
type Lone = LoneVerdicts

// Probe is the former name of ForTarget.
//
// Deprecated: Use ForTarget.
func (c *Check) Probe(target netip.AddrPort, service ServiceID) (*TargetCheck, error) {
	return c.ForTarget(target, service)
}

// Probe is the former name of ForTarget.
//
// Deprecated: Use ForTarget.
func (c *TargetCheckBuilder) Probe(target netip.AddrPort, service ServiceID) (*TargetCheck, error) {
	return c.ForTarget(target, service)
}

// Guarded is the former name of GuardedEntry.
//
// Deprecated: Use GuardedEntry.
func (s *Service) Guarded(st *State, lone LoneVerdicts, now time.Time) Entry {
	return s.GuardedEntry(st, lone, now)
}

// AskedForZero is the former name of DrainCauses.
//
// Deprecated: Use DrainCauses.
func (d *Damper) AskedForZero() (byPercent, byWord bool) { return d.DrainCauses() }

// AgentLine is the former name of RecordAgentLine.
//
// Deprecated: Use RecordAgentLine.
func (d *Damper) AgentLine(line string, now time.Time) { d.RecordAgentLine(line, now) }

// ExitStatus is the former name of RecordExitStatus.
//
// Deprecated: Use RecordExitStatus.
func (d *Damper) ExitStatus(status int, configured uint32, now time.Time) {
	d.RecordExitStatus(status, configured, now)
}

// Summary is the former name of RecordSummary.
//
// Deprecated: Use RecordSummary.
func (d *Damper) Summary(output string, now time.Time) { d.RecordSummary(output, now) }

// Interrupt is the former name of ResetCounts.
//
// Deprecated: Use ResetCounts.
func (t *Tracker) Interrupt() { t.ResetCounts() }
