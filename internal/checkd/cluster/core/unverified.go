package core

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"saru/health"
	"saru/internal/base/printable"
	"saru/internal/check/checkspec"
)

// A check keeps its secret from a server whose certificate it cannot verify. Such a run shows that
// the server is alive, and nothing more. It takes no server out, it has no vote against a director
// that got an answer, and it brings no server back that is in doubt, such as a replica. Servers in
// doubt get clients only while their service has no other.

// A verification is what this director knows of the certificate of a check's server.
type verification struct {
	// failureCause is why the latest run could not verify the certificate, or "".
	failureCause string
	// hasFailedEarly is true if the latest run has failed before the server was verified.
	hasFailedEarly bool
	// isInDoubt is true if the server may answer wrongly: since it was last in use, it has done so,
	// or it has been out for a reason that this director has not seen.
	isInDoubt bool
}

func (s *checkState) isUnverified() bool { return s.verification.failureCause != "" }

func (s *checkState) staysOutUnverified() bool {
	return s.isUnverified() && s.verification.isInDoubt && s.verdictStatus() != health.Up && !s.findsPrimary()
}

// recordVerification notes what a run has shown of the certificate. It turns r into a pass if
// the server is unverified, and may be used all the same.
func (c *Core) recordVerification(p *checkState, r *CheckResult) {
	v, stayedOut := &p.verification, p.staysOutUnverified()
	v.failureCause = ""
	v.hasFailedEarly = r.Status == health.Down && !r.IsServerVerified
	switch {
	case r.Status == health.Down && r.IsServerVerified:
		v.isInDoubt = true
	case r.Status == health.Up, p.verdictStatus() == health.Up:
		v.isInDoubt = false
	case r.IsServerUnverified && p.lastResult == health.Up && p.consecutiveLostPolls >= maxLostPolls:
		v.isInDoubt = true
	}
	if r.IsServerUnverified {
		v.failureCause = r.Cause
		if c.doesUnverifiedRunPass(p) {
			r.Status = health.Up
			r.Cause = ""
		} else {
			// Single failures must not add up to a fall over the days.
			p.tracker.ResetCounts()
		}
	}
	if stayedOut || p.staysOutUnverified() {
		for _, u := range p.dependentServers {
			c.invalidateEntry(u.service)
		}
	}
}

func (c *Core) doesUnverifiedRunPass(p *checkState) bool {
	// A drain explains why the kernel had no weight for a server.
	isExcused := func(u dependentServer) bool {
		drained, forced := c.state.Orders(u.member())
		return forced == health.Up || drained && p.verdictStatus() == health.Unknown
	}
	// Only the answer to the login tells a primary from a standby.
	return !p.findsPrimary() && (!p.verification.isInDoubt || slices.ContainsFunc(p.dependentServers, isExcused))
}

// useUnverifiedAsLastResort returns the entry e of s, or, if that uses no server, one in which the
// servers that stay out unverified count as up.
func (c *Core) useUnverifiedAsLastResort(s *serviceState, e health.Entry, now time.Time) health.Entry {
	if slices.ContainsFunc(e.Rows, func(r health.Row) bool { return r.Weight > 0 && r.Reason != health.FallenBack }) {
		return e
	}
	state := c.state
	state.Verdicts = map[health.TargetCheckID]health.Verdict{}
	for _, server := range s.Servers {
		for _, p := range server.Probes {
			state.Verdicts[p.ID] = c.state.Verdicts[p.ID]
			if c.checksByID[p.ID].staysOutUnverified() {
				state.Verdicts[p.ID] = health.Verdict{Status: health.Up}
			}
		}
	}
	return s.GuardedEntry(&state, c.unconfirmedFailures, now)
}

// doubtServersOutOfUse finds the checks without a verdict whose servers an earlier run of checkd, or an
// earlier check, has taken out. Where the kernel shows nothing, it doubts the servers that may be replicas.
// oldTable is the table before the configuration, and empty at the start.
func (c *Core) doubtServersOutOfUse(oldTable health.Table) {
	oldEntries := make(map[health.ServiceID]*health.Entry, len(oldTable))
	for i := range oldTable {
		oldEntries[oldTable[i].ID] = &oldTable[i]
	}
	isNew := func(m health.Member) bool {
		if e := oldEntries[m.Service]; e != nil {
			_, isListed := e.Row(m.Server)
			return !isListed
		}
		return len(oldTable) > 0
	}
	for _, s := range c.services {
		hadTraffic := c.hadTrafficInKernel(s)
		for _, server := range s.Servers {
			m := health.Member{Service: s.ID, Server: server.Addr}
			// A backup is out of use however well it is, and so is a server without weight.
			if c.state.Adopted[m] > 0 || server.Tier > 0 || server.Weight == 0 || isNew(m) {
				continue
			}
			for _, configured := range server.Probes {
				p := c.checksByID[configured.ID]
				if p.verdictStatus() == health.Unknown && (hadTraffic || checkspec.JudgesAnswer(p.Check)) {
					p.verification.isInDoubt = true
				}
			}
		}
	}
}

// UnverifiedServers describes the servers that get no secret, because their certificates cannot be verified.
type UnverifiedServers struct {
	// Addrs has an address for each such check.
	Addrs []netip.Addr
	// FirstCause names the first such check, and says what is wrong with the certificate. It also
	// names the first server that stays out.
	FirstCause string
}

func (c *Core) findUnverifiedServers() (found UnverifiedServers) {
	for _, p := range c.checks {
		if !p.isUnverified() {
			continue
		}
		if found.Addrs == nil {
			found.FirstCause = fmt.Sprintf("check %s of %v: %s", p.Check.Name, p.Target.Addr(), p.verification.failureCause)
		}
		found.Addrs = append(found.Addrs, p.Target.Addr())
	}
	if count, first := c.countChecks((*checkState).staysOutUnverified); count > 0 {
		found.FirstCause += fmt.Sprintf("; %v stays out because it cannot be verified, unless its service has no other server or you run 'checkd force up'", first.Target.Addr())
	}
	return found
}

// Describe returns the problem with its remedy, or "" if there is none.
func (u UnverifiedServers) Describe() string {
	if len(u.Addrs) == 0 {
		return ""
	}
	return fmt.Sprintf("%s, so broken servers may stay in use; %s; %s",
		printable.Count(len(u.Addrs), "check cannot verify its server and sends no secret", "checks cannot verify their servers and send no secret"),
		u.FirstCause, checkspec.UnverifiedRemedy)
}
