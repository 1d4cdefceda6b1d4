package probe

import (
	"cmp"
	"math"
	"slices"
	"time"
)

const (
	// MinReplyTimeout is a probe's shortest timeout: see ReplyTimeout.
	MinReplyTimeout = 400 * time.Millisecond
	// MaxProbesPerSecond is the most probes that a director sends in a second. Several shares
	// divide it among them, but each gets at least minProbesPerSecond.
	MaxProbesPerSecond = 9
	minProbesPerSecond = 2

	// ackAnswerLifetime is how long an answered ACK probe counts for Report.WasACKProbeAnswered.
	ackAnswerLifetime = time.Minute

	// probersPerDirector is how many reporting directors probe each director.
	probersPerDirector = 3
	// After roundsUntilViewExpires rounds of probes without an outcome, a director's View
	// becomes ViewUnknown.
	roundsUntilViewExpires = 5
)

// ReplyTimeout returns a probe's timeout. A long lease means that the machines may stall, so
// replies may be late. The upper limit leaves a trial enough time for a result.
func ReplyTimeout(lease time.Duration) time.Duration {
	return min(max(MinReplyTimeout, lease/2), trialTimeout/(2*timeoutsForSilentView))
}

// A Cluster tells a Scheduler which directors and services there are to probe.
type Cluster struct {
	// Directors lists the directors that are heard, including this one, in any order.
	Directors []Director
	// ServiceCount is the number of virtual services to probe. It is at least 1.
	ServiceCount int
	// ExpectsSYNACK means that real servers accept connections to those services. Otherwise
	// the targets are closed ports.
	ExpectsSYNACK bool
	// DirectorsAreServers means that the directors are the servers, so a SYN costs no more
	// than an ACK.
	DirectorsAreServers bool
}

// A Director describes one director of the share to a Scheduler.
type Director struct {
	Name string
	// SendsReports means that the director probes others and reports the results.
	SendsReports bool
	// HasBuckets means that the director has had some buckets open for long enough that a
	// probe can be sent into them.
	HasBuckets bool
	// ResetsUnknownConns means that the director resets unknown connections in some of its buckets.
	// It does not for some time after a move.
	ResetsUnknownConns bool
}

// An Attempt is one probe that is to be sent.
type Attempt struct {
	ToDirector string
	Kind       Kind
	// ServiceIndex is the index of the virtual service. It is below Cluster.ServiceCount.
	ServiceIndex int

	serviceCount  int
	expectsSYNACK bool
	sentAt        time.Duration
	// roundInterval is the time between two probes of one director.
	roundInterval time.Duration
}

// A Scheduler schedules one director's probes and keeps their results. It is not safe for
// concurrent use.
type Scheduler struct {
	ownName string
	// roundInterval is the time between two probes of one director.
	roundInterval time.Duration
	// maxProbesPerSecond is the most probes in a second.
	maxProbesPerSecond int
	recordByDirector   map[string]*peerRecord
	// recentSendTimes has the times of the last second's probes, oldest first.
	recentSendTimes []time.Duration
}

// NewScheduler returns the Scheduler of the director called self for one share. shares is how
// many shares that director has, since they divide the probe rate among them.
func NewScheduler(self string, shares int) *Scheduler {
	every := time.Second * time.Duration((probersPerDirector*shares+MaxProbesPerSecond-1)/MaxProbesPerSecond)
	return &Scheduler{ownName: self, roundInterval: every, maxProbesPerSecond: max(minProbesPerSecond, MaxProbesPerSecond/shares), recordByDirector: map[string]*peerRecord{}}
}

// DirectorsProbedBy returns the directors that self probes. The directors form a ring, sorted by
// name. Each is probed by the three reporting directors before it.
func DirectorsProbedBy(self string, all []Director) (names []string) {
	ring := slices.SortedFunc(slices.Values(all), func(a, b Director) int { return cmp.Compare(a.Name, b.Name) })
	at := slices.IndexFunc(ring, func(d Director) bool { return d.Name == self })
	if at < 0 {
		return nil
	}
	// This counts the reporting directors between self and the one at i.
	between := 0
	for i := 1; i < len(ring) && between < probersPerDirector; i++ {
		d := ring[(at+i)%len(ring)]
		names = append(names, d.Name)
		if d.SendsReports {
			between++
		}
	}
	return names
}

// DueProbes returns the probes that are due. The caller must pass the outcome of each to
// RecordOutcome, soon after ReplyTimeout at the latest. Call DueProbes about every 100 ms.
func (w *Scheduler) DueProbes(now time.Duration, c Cluster) (due []Attempt) {
	watched := DirectorsProbedBy(w.ownName, c.Directors)
	for name := range w.recordByDirector {
		if !slices.Contains(watched, name) {
			delete(w.recordByDirector, name)
		}
	}
	w.recentSendTimes = slices.DeleteFunc(w.recentSendTimes, func(at time.Duration) bool { return now-at >= time.Second })
	for _, name := range watched {
		if w.recordByDirector[name] == nil {
			w.recordByDirector[name] = &peerRecord{nextProbeAt: now, lastOutcomeAt: now}
		}
	}
	// If the rate does not allow all probes, the most overdue go first.
	slices.SortStableFunc(watched, func(a, b string) int {
		return cmp.Compare(w.recordByDirector[a].nextProbeAt, w.recordByDirector[b].nextProbeAt)
	})
	for _, name := range watched {
		r := w.recordByDirector[name]
		d := c.Directors[slices.IndexFunc(c.Directors, func(d Director) bool { return d.Name == name })]
		viewLifetime := roundsUntilViewExpires * w.roundInterval
		// Forget the old result before a director without buckets gets some back as a trial,
		// however long a round of probes is.
		if !d.HasBuckets {
			viewLifetime = delayBeforeTrial - time.Second
		}
		if now-r.lastOutcomeAt >= viewLifetime {
			*r = peerRecord{nextProbeAt: r.nextProbeAt, awaitsReply: r.awaitsReply, probesSent: r.probesSent, lastOutcomeAt: now, firewallDropsACKProbes: r.firewallDropsACKProbes, hasClosedPortReplied: r.hasClosedPortReplied}
		}
		r.hasBuckets = d.HasBuckets
		if !d.HasBuckets || r.awaitsReply || now < r.nextProbeAt || len(w.recentSendTimes) >= w.maxProbesPerSecond {
			continue
		}
		a := Attempt{ToDirector: name, Kind: r.nextProbeKind(d.ResetsUnknownConns), ServiceIndex: r.lastAnsweredService, serviceCount: max(1, c.ServiceCount), expectsSYNACK: c.ExpectsSYNACK, sentAt: now, roundInterval: w.roundInterval}
		if c.DirectorsAreServers && r.consecutiveTimeouts == 0 && r.ackAnsweredAt != 0 && now-r.ackAnsweredAt < ackAnswerLifetime/2 {
			// A SYN finds a dead server one round sooner.
			a.Kind = SYNProbe
		}
		if a.Kind == SYNProbe {
			a.ServiceIndex = r.nextServiceIndex
			r.nextServiceIndex++
		}
		a.ServiceIndex %= a.serviceCount
		r.probesSent++
		r.awaitsReply = true
		// A director that watches many others probes each of them less often.
		r.nextProbeAt = now + w.roundInterval*time.Duration(1+(len(watched)-1)/MaxProbesPerSecond)
		w.recentSendTimes = append(w.recentSendTimes, now)
		due = append(due, a)
	}
	return due
}

// ProbeSoonerIfAnyDoubtful brings the next probes forward to one second while any report has a
// ViewDoubtful. Otherwise, if all directors failed at once, an outdated ViewServing of one
// would put the blame on the director that was probed first.
func (w *Scheduler) ProbeSoonerIfAnyDoubtful(reports map[string]Report) {
	doubts := false
	for _, r := range reports {
		for _, v := range r.ViewByDirector {
			doubts = doubts || v == ViewDoubtful
		}
	}
	for _, r := range w.recordByDirector {
		if doubts && w.roundInterval > time.Second && r.view == ViewServing {
			r.nextProbeAt = min(r.nextProbeAt, r.lastOutcomeAt+time.Second)
		}
	}
}

// RecordOutcome records the outcome of a probe.
func (w *Scheduler) RecordOutcome(now time.Duration, a Attempt, o Outcome) {
	r := w.recordByDirector[a.ToDirector]
	if r == nil {
		// The director is not watched any more.
		return
	}
	r.awaitsReply = false
	r.addOutcome(now, a, o)
	if r.needsQuickRetry() {
		r.nextProbeAt = min(r.nextProbeAt, max(now, a.sentAt+MinReplyTimeout))
	}
}

// NextDueAt returns the earliest time at which DueProbes returns a probe, if nothing else
// changes.
func (w *Scheduler) NextDueAt() time.Duration {
	next := time.Duration(math.MaxInt64)
	for _, r := range w.recordByDirector {
		if r.hasBuckets && !r.awaitsReply {
			next = min(next, r.nextProbeAt)
		}
	}
	if len(w.recentSendTimes) >= w.maxProbesPerSecond {
		next = max(next, w.recentSendTimes[0]+time.Second)
	}
	return next
}

// Report returns this director's probe results. The caller sets LANReach and HasReducedShare.
func (w *Scheduler) Report(now time.Duration) Report {
	r := Report{ViewByDirector: map[string]View{}}
	for name, record := range w.recordByDirector {
		if v := record.reportedView(now); v != ViewUnknown {
			r.ViewByDirector[name] = v
		}
		r.WasACKProbeAnswered = r.WasACKProbeAnswered || record.ackAnsweredAt != 0 && now-record.ackAnsweredAt < ackAnswerLifetime
	}
	return r
}
