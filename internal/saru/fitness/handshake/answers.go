package handshake

import (
	"math/bits"
	"net/netip"
	"slices"
	"time"
)

// An Answer has times after which a client was served. They are zero if there was none,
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

// FindLatestAnswer returns the latest answer of the services that match. Open connections count only if
// withOpenConns is set, because a server that has stopped listening may still finish them.
func (f *Findings) FindLatestAnswer(matches func(netip.AddrPort) bool, withOpenConns bool) (latest Answer) {
	for service, a := range f.AnswerByService {
		if !matches(service) {
			continue
		}
		latest.merge(a)
		if withOpenConns {
			latest.merge(f.ProgressByService[service])
		}
	}
	return latest
}

// FindLatestAdmission returns the latest handshake with those matching services that serve several
// clients well, however many others they keep out.
func (f *Findings) FindLatestAdmission(matches func(netip.AddrPort) bool) (latest Answer) {
	for service, a := range f.admissionByService {
		if matches(service) && f.overdueByService[service].admitsSeveral() {
			latest.merge(a)
		}
	}
	return latest
}

func (a *Answer) merge(other Answer) {
	a.add(other.ToAnyClient, false)
	a.add(other.ToRemoteClient, true)
}

func (f *Findings) sumUpOverdue(matches func(netip.AddrPort) bool) (sum tally) {
	for service, t := range f.overdueByService {
		if matches(service) {
			sum = sumUp([]tally{sum, t})
		}
	}
	return sum
}

// AreClientsTimingOut reports whether many clients of the services that match repeat their SYNs in
// vain, in a large part of all connections. The forged senders of a flood do not repeat theirs.
func (f *Findings) AreClientsTimingOut(matches func(netip.AddrPort) bool) bool {
	t := f.sumUpOverdue(matches)
	isLargePart := 100*t.waitingRepeated >= minPercentOfAll*(t.waitingRepeated+t.countServed())
	return t.waitingRepeated >= minFailuresOfStrangers && isLargePart && bits.OnesCount64(t.waitingClients) >= severalClients
}

// DoClientsFail reports whether real clients of the services that match have failed lately. That is
// enough to confirm failed probes, and too little for a fault of its own.
func (f *Findings) DoClientsFail(matches func(netip.AddrPort) bool) bool {
	t := f.sumUpOverdue(matches)
	if !f.hasServed {
		return t.waiting >= minFailuresInStreak
	}
	return t.waitingKnown >= minFailuresInStreak || t.waiting >= minFailuresOfStrangers
}

// DoSomeHandshakesFail reports whether a noticeable part of a service's handshakes fails. That confirms
// probes which fail in part. Strangers count only at a public port, whose clients may come just once.
func (f *Findings) DoSomeHandshakesFail(service netip.AddrPort) bool {
	t := f.overdueByService[service]
	failures := t.waitingKnown
	if slices.Contains(f.publicServices, service) {
		failures = t.waiting + t.doubtful
	}
	return failures >= minFailures && 100*failures >= minPercentOfKnown*(failures+t.completed)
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
		// The probes have been proved wrong, and a quiet night does not change that.
		return true
	}
	// Probes that fail from the start show no change, so they can wait for the next client too.
	if f.areClientsRare || !c.haveWorked {
		return now.Sub(answer) < freshAnswerAge+rareClientPause
	}
	return now.Sub(answer) < freshAnswerAge
}
