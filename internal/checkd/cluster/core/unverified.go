package core

import (
	"fmt"
	"net/netip"
	"slices"

	"saru/health"
	"saru/internal/base/printable"
	"saru/internal/check/checkspec"
)

// A check keeps its secret from a server whose certificate it cannot verify. Such a run shows that
// the server is alive, and nothing more. It takes no server out, and it brings none back that is out
// for a wrong answer, such as a replica.

// A verification is what this director knows of the certificate of a check's server.
type verification struct {
	// failureCause is why the latest run could not verify the certificate, or "".
	failureCause string
	// failedRuns counts the latest failures in a row.
	failedRuns int
	// wasSeenDead is true if the server is out for a failure that came before its certificate.
	wasSeenDead bool
	// wasOutOfUse is true if the check began while the kernel used only other servers of the service.
	wasOutOfUse bool
}

func (s *checkState) isUnverified() bool { return s.verification.failureCause != "" }

// recordVerification notes what a run has shown of the certificate. It turns r into a pass if
// the server is unverified, and may be used all the same.
func (c *Core) recordVerification(p *checkState, r *CheckResult) {
	v, isUp := &p.verification, p.verdictStatus() == health.Up
	v.failureCause = ""
	if r.Status == health.Down {
		v.failedRuns++
		v.wasSeenDead = !r.IsServerVerified && (isUp || v.wasSeenDead || v.failedRuns >= p.Check.Fall)
		return
	}
	v.failedRuns = 0
	if isUp {
		v.wasSeenDead = false
	}
	if !r.IsServerUnverified {
		return
	}
	v.failureCause = r.Cause
	if c.doesUnverifiedRunPass(p) {
		r.Status = health.Up
		r.Cause = ""
	} else {
		// Single failures must not add up to a fall over the days.
		p.tracker.ResetCounts()
	}
}

func (c *Core) doesUnverifiedRunPass(p *checkState) bool {
	switch {
	case p.findsPrimary():
		// Only the answer to the login tells a primary from a standby.
		return false
	case p.verdictStatus() == health.Up, p.verification.wasSeenDead:
		return true
	case p.verdictStatus() == health.Down:
		return false
	}
	isDrained := func(u dependentServer) bool {
		drained, _ := c.state.Orders(u.member())
		return drained
	}
	return !p.verification.wasOutOfUse || slices.ContainsFunc(p.dependentServers, isDrained)
}

// markServersOutOfUse finds the checks without a verdict whose servers an earlier run of checkd, or
// an earlier check, has taken out. oldTable is the table before the configuration, and empty at the start.
func (c *Core) markServersOutOfUse(oldTable health.Table) {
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
		if !c.hadTrafficInKernel(s) {
			continue
		}
		for _, server := range s.Servers {
			m := health.Member{Service: s.ID, Server: server.Addr}
			// A backup is out of use however well it is.
			if c.state.Adopted[m] > 0 || server.Tier > 0 || isNew(m) {
				continue
			}
			for _, configured := range server.Probes {
				c.checksByID[configured.ID].verification.wasOutOfUse = true
			}
		}
	}
}

// UnverifiedServers describes the servers that get no secret, because their certificates cannot be verified.
type UnverifiedServers struct {
	// Addrs has an address for each such check.
	Addrs []netip.Addr
	// FirstCause names the first such check, and says what is wrong with the certificate.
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
