package core

import (
	"slices"
	"time"

	"saru/health"
)

// A serviceState is a health.Service and the state of its entry in the table.
type serviceState struct {
	*health.Service
	tableEntry *health.Entry
	// quorumKey is the key of the record that shares whether the service has its quorum. With one
	// primary, that record has the choice instead. It is zero without either that or hysteresis.
	quorumKey    Key
	choice       sharedChoice
	isEntryStale bool
	// isTimeDependent is true if the entry may change merely because time passes.
	isTimeDependent bool
	// hasLocallyFailingCheck is true if one of the service's checks fails on this director
	// while the others pass it.
	hasLocallyFailingCheck bool
	// serversInUse is counted only while there is such a check.
	serversInUse serverCount
	// lastOwnAnswerAt is the start of the latest check that this machine answered as one of the
	// service's servers.
	lastOwnAnswerAt time.Time
	// hasLoopbackCheck is true if one of the checks goes to a loopback address. The directors'
	// tables may then differ, so each keeps its own quorum hysteresis.
	hasLoopbackCheck bool

	// hasNewReadmissionNote is true if the start time of a server's slow start may have
	// arrived since the last call of shareSlowStartTimes.
	hasNewReadmissionNote bool
	// readmissionCauseAt is when a drain, a forced verdict or an agent's flag of this service
	// last changed, or zero if none has since the entry was last computed.
	readmissionCauseAt time.Time
}

// Table returns the current table. An unchanged entry keeps its slice of
// rows, which nobody may modify.
func (c *Core) Table(now time.Time) health.Table {
	c.recomputeEntries(now)
	return slices.Clone(c.table)
}

func (c *Core) invalidateEntry(s *serviceState) {
	if !s.isEntryStale {
		s.isEntryStale = true
		c.staleServices = append(c.staleServices, s)
		c.needsTick = true
	}
}

// recomputeEntries computes the entries of the stale services.
func (c *Core) recomputeEntries(now time.Time) {
	// A record that is written in this loop may add a service to the list.
	for i := 0; i < len(c.staleServices); i++ {
		s := c.staleServices[i]
		c.shareSlowStartTimes(s, now)
		if s.HasOnePrimary {
			c.updateChoice(s, now)
		}
		e := c.useUnverifiedAsLastResort(s, s.GuardedEntry(&c.state, c.unconfirmedFailures, now), now)
		s.serversInUse = serverCount{}
		if s.hasLocallyFailingCheck {
			s.serversInUse = c.handleMissedServers(s, &e)
		}
		if e.Quorate != s.tableEntry.Quorate || !slices.Equal(e.Rows, s.tableEntry.Rows) {
			*s.tableEntry, c.changesSinceTick.TableChanged = e, true
		}
		// With hysteresis, whether a service has its quorum depends on earlier changes, which
		// each director saw in its own order. So one director decides it, and shares it as a
		// record.
		unrecorded := e.Quorate != c.state.Quorate[s.ID] || c.store.records[s.quorumKey] == nil
		switch {
		case s.Hysteresis == 0 || !c.isStartupDone:
		case s.hasLoopbackCheck:
			c.state.Quorate[s.ID] = e.Quorate
		case unrecorded && c.isElectedWriter(s.quorumKey.ID, nil):
			c.writeRecord(s.quorumKey, string([]byte{packFlags(e.Quorate)}), now)
		}
		s.isTimeDependent = s.hasLocallyFailingCheck || s.HasOnePrimary || slices.ContainsFunc(e.Rows, func(r health.Row) bool { return r.Reason == health.Starting || r.Reason == health.Spared })
		s.isEntryStale = false
	}
	c.staleServices = c.staleServices[:0]
	c.updateBlindness(now)
}

// hadTrafficInKernel reports whether the kernel gave traffic to a server of s other than the
// fallback.
func (c *Core) hadTrafficInKernel(s *serviceState) bool {
	return slices.ContainsFunc(s.Servers, func(server health.Server) bool {
		return c.state.Adopted[dependentServer{s, &server}.member()] > 0 && (s.Fallback == nil || s.Fallback.Addr != server.Addr)
	})
}

func (c *Core) invalidateHysteresisEntries() {
	for _, s := range c.services {
		if s.Hysteresis > 0 {
			c.invalidateEntry(s)
		}
	}
}

func (c *Core) applyQuorumRecord(r *record) bool {
	s := c.servicesByQuorumKey[r.Key]
	if s != nil && s.HasOnePrimary {
		return c.applyChoiceRecord(s, r)
	}
	if s == nil || len(r.value) != 1 {
		return false
	}
	if !s.hasLoopbackCheck {
		c.state.Quorate[s.ID] = r.value[0]&1 != 0
		c.invalidateEntry(s)
	}
	return true
}
