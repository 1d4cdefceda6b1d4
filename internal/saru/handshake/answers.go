package handshake

import (
	"math/bits"
	"net/netip"
	"time"
)

const (
	// freshAnswerAge is the age that an answer reaches under steady traffic. Probes need about as long
	// to find an outage.
	freshAnswerAge = 2*RoundInterval + RoundInterval/5
	// rareClientPause is added to freshAnswerAge while clients are rare, so that the next one can come.
	rareClientPause = 5 * time.Second
	// maxAnswerAge is for how long blocked probes stay excused without any new client.
	maxAnswerAge = 10 * time.Minute
)

// An Answer has times after which a handshake began that was completed. They are zero if there was none,
// or if clients have failed since.
type Answer struct{ ToAnyClient, ToRemoteClient time.Time }

func (a *Answer) add(began time.Time, isRemote bool) {
	if began.After(a.ToAnyClient) {
		a.ToAnyClient = began
	}
	if isRemote && began.After(a.ToRemoteClient) {
		a.ToRemoteClient = began
	}
}

// FindLatestAnswer returns the latest answer of the services that match.
func (f *Findings) FindLatestAnswer(matches func(netip.AddrPort) bool) (latest Answer) {
	for service, a := range f.AnswerByService {
		if matches(service) {
			latest.add(a.ToAnyClient, false)
			latest.add(a.ToRemoteClient, true)
		}
	}
	return latest
}

// AreClientsTimingOut reports whether several clients of the services that match repeat their SYNs in
// vain, in a large part of all handshakes. The forged senders of a flood do not repeat theirs.
func (f *Findings) AreClientsTimingOut(matches func(netip.AddrPort) bool) bool {
	var t tally
	for service, decided := range f.decidedByService {
		if matches(service) {
			t = sumUp([]tally{t, decided})
		}
	}
	areMany := t.waitingRepeated >= minFailures && 100*t.waitingRepeated >= minPercentOfAll*(t.waitingRepeated+t.completed)
	return areMany && bits.OnesCount64(t.waitingClients) >= severalClients
}

// A ProbeCheck compares some probes with the clients that take the same way. The zero value stands for
// probes without any result.
type ProbeCheck struct {
	failingSince time.Time
	haveWorked   bool
}

// NoteProbes records whether the probes fail.
func (c *ProbeCheck) NoteProbes(now time.Time, areFailing bool) {
	if !areFailing {
		c.failingSince = time.Time{}
		c.haveWorked = true
	} else if c.failingSince.IsZero() {
		c.failingSince = now
	}
}

// HaveWorked reports whether the probes were ever answered.
func (c *ProbeCheck) HaveWorked() bool { return c.haveWorked }

// IsOutrankedBy reports whether a time of one of f's answers shows that a failure of the probes is not
// the clients'.
func (c *ProbeCheck) IsOutrankedBy(f *Findings, now, answer time.Time) bool {
	if !c.failingSince.IsZero() && answer.After(c.failingSince) {
		return now.Sub(answer) < maxAnswerAge
	}
	// Probes that fail from the start show no change, so they can wait for the next client too.
	if f.areClientsRare || !c.haveWorked {
		return now.Sub(answer) < freshAnswerAge+rareClientPause
	}
	return now.Sub(answer) < freshAnswerAge
}
