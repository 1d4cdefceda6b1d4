package handshake

import (
	"net/netip"
	"time"
)

// freshAnswerAge is the age that Facts.ServedAt reaches under steady traffic. Probes need about as long
// to find an outage.
const freshAnswerAge = 3 * RoundInterval

// SumUp returns the facts of the services that match: the latest served client, and whether the clients
// of any fail.
func (f *Findings) SumUp(matches func(netip.AddrPort) bool) (sum Facts) {
	for service, facts := range f.FactsByService {
		if !matches(service) {
			continue
		}
		if facts.ServedAt.After(sum.ServedAt) {
			sum.ServedAt = facts.ServedAt
		}
		sum.DoKnownClientsFail = sum.DoKnownClientsFail || facts.DoKnownClientsFail
		sum.DoClientsFail = sum.DoClientsFail || facts.DoClientsFail
	}
	return sum
}

// A ProbeCheck compares some probes with the clients of the same services. The zero value stands for
// probes without any result.
type ProbeCheck struct {
	// FailingSince is zero unless the probes fail.
	FailingSince time.Time
	haveWorked   bool
}

// NoteProbes records whether the probes fail.
func (c *ProbeCheck) NoteProbes(now time.Time, areFailing bool) {
	if !areFailing {
		c.FailingSince = time.Time{}
		c.haveWorked = true
	} else if c.FailingSince.IsZero() {
		c.FailingSince = now
	}
}

// IsOutrankedBy reports whether a client was served lately, so that a failure of the probes is not the
// clients'. A client that was served beside failing probes counts until known clients fail, however
// quiet the night is.
func (c *ProbeCheck) IsOutrankedBy(clients Facts, now time.Time) bool {
	switch {
	case clients.ServedAt.IsZero():
		return false
	case now.Sub(clients.ServedAt) < freshAnswerAge:
		return true
	case c.FailingSince.IsZero() || clients.DoKnownClientsFail:
		return false
	}
	return !c.haveWorked || clients.ServedAt.After(c.FailingSince)
}
