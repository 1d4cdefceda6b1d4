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
	// MaxRate is the most probes that a director sends in a second. Several shares divide it
	// among them, but each gets at least minRate.
	MaxRate = 9
	minRate = 2

	// ackLifetime is how long an answered ACK probe counts for Report.ACKAnswered.
	ackLifetime = time.Minute

	// watchersPerDirector is how many reporting directors probe each director.
	watchersPerDirector = 3
	// After staleRounds rounds without an outcome, a view becomes Unknown.
	staleRounds = 5
)

// ReplyTimeout returns a probe's timeout. A long lease means that the machines may stall, so
// replies may be late. The upper limit leaves a trial enough time for a result.
func ReplyTimeout(lease time.Duration) time.Duration {
	return min(max(MinReplyTimeout, lease/2), trialTimeout/(2*timeoutsForSilent))
}

// A Cluster describes the cluster to a Watcher.
type Cluster struct {
	// Directors lists the directors that are heard, including this one, in any order.
	Directors []Director
	// Services is the number of virtual services to probe. It is at least 1.
	Services int
	// ExpectsAccept means that real servers accept connections to those services. Otherwise
	// the targets are closed ports.
	ExpectsAccept bool
	// Local means that the directors are the servers, so a SYN costs no more than an ACK.
	Local bool
}

// A Director is a Watcher's input about one director of the share.
type Director struct {
	Name string
	// SendsReports means that the director probes others and reports the results.
	SendsReports bool
	// HasBuckets means that the director has had buckets for a moment that a probe can be sent
	// into.
	HasBuckets bool
	// ResetsUnknown means that the director resets unknown connections in some of its buckets.
	// It does not for some time after a move.
	ResetsUnknown bool
}

// An Attempt is one probe that is to be sent.
type Attempt struct {
	To   string
	Kind Kind
	// Service is the index of the virtual service. It is below Cluster.Services.
	Service int

	serviceCount  int
	expectsAccept bool
	sentAt        time.Duration
	// roundInterval is the time between two probes of one director.
	roundInterval time.Duration
}

// A Watcher schedules one director's probes and keeps their results. It is not safe for
// concurrent use.
type Watcher struct {
	self string
	// roundInterval is the time between two probes of one director.
	roundInterval time.Duration
	// maxRate is the most probes in a second.
	maxRate int
	records map[string]*peerRecord
	// recentSends has the times of the last second's probes, oldest first.
	recentSends []time.Duration
}

// NewWatcher returns the Watcher of the director called self for one share. shares is the
// number of that director's shares.
func NewWatcher(self string, shares int) *Watcher {
	every := time.Second * time.Duration((watchersPerDirector*shares+MaxRate-1)/MaxRate)
	return &Watcher{self: self, roundInterval: every, maxRate: max(minRate, MaxRate/shares), records: map[string]*peerRecord{}}
}

// WatchedBy returns the directors that self probes. The directors form a ring, sorted by
// name. Each is probed by the three reporting directors before it.
func WatchedBy(self string, all []Director) (names []string) {
	ring := slices.SortedFunc(slices.Values(all), func(a, b Director) int { return cmp.Compare(a.Name, b.Name) })
	at := slices.IndexFunc(ring, func(d Director) bool { return d.Name == self })
	if at < 0 {
		return nil
	}
	// This counts the reporting directors between self and the one at i.
	between := 0
	for i := 1; i < len(ring) && between < watchersPerDirector; i++ {
		d := ring[(at+i)%len(ring)]
		names = append(names, d.Name)
		if d.SendsReports {
			between++
		}
	}
	return names
}

// DueProbes returns the probes that are due. The caller must pass the outcome of each to
// Record, soon after ReplyTimeout at the latest. Call DueProbes about every 100 ms.
func (w *Watcher) DueProbes(now time.Duration, c Cluster) (due []Attempt) {
	watched := WatchedBy(w.self, c.Directors)
	for name := range w.records {
		if !slices.Contains(watched, name) {
			delete(w.records, name)
		}
	}
	w.recentSends = slices.DeleteFunc(w.recentSends, func(at time.Duration) bool { return now-at >= time.Second })
	for _, name := range watched {
		if w.records[name] == nil {
			w.records[name] = &peerRecord{dueAt: now, lastOutcomeAt: now}
		}
	}
	// If the rate does not allow all probes, the most overdue go first.
	slices.SortStableFunc(watched, func(a, b string) int { return cmp.Compare(w.records[a].dueAt, w.records[b].dueAt) })
	for _, name := range watched {
		r := w.records[name]
		d := c.Directors[slices.IndexFunc(c.Directors, func(d Director) bool { return d.Name == name })]
		viewLifetime := staleRounds * w.roundInterval
		// The old view must be gone before the director's trial begins, however long a round
		// is.
		if !d.HasBuckets {
			viewLifetime = trialDelay - time.Second
		}
		if now-r.lastOutcomeAt >= viewLifetime {
			*r = peerRecord{dueAt: r.dueAt, awaitsReply: r.awaitsReply, sentCount: r.sentCount, lastOutcomeAt: now, dropsACKs: r.dropsACKs, closedPortReplied: r.closedPortReplied}
		}
		r.hasBuckets = d.HasBuckets
		if !d.HasBuckets || r.awaitsReply || now < r.dueAt || len(w.recentSends) >= w.maxRate {
			continue
		}
		a := Attempt{To: name, Kind: r.nextKind(d.ResetsUnknown), Service: r.answeredService, serviceCount: max(1, c.Services), expectsAccept: c.ExpectsAccept, sentAt: now, roundInterval: w.roundInterval}
		if c.Local && r.timeouts == 0 && r.ackAnsweredAt != 0 && now-r.ackAnsweredAt < ackLifetime/2 {
			// A SYN finds a dead server one round sooner.
			a.Kind = SYN
		}
		if a.Kind == SYN {
			a.Service = r.nextService
			r.nextService++
		}
		a.Service %= a.serviceCount
		r.sentCount++
		r.awaitsReply = true
		// A director that watches many others probes each of them less often.
		r.dueAt = now + w.roundInterval*time.Duration(1+(len(watched)-1)/MaxRate)
		w.recentSends = append(w.recentSends, now)
		due = append(due, a)
	}
	return due
}

// ExpediteOnDoubt shortens long rounds while any report has doubts. Otherwise, if all
// directors failed at once, an old view would be evidence against the director that was probed
// first.
func (w *Watcher) ExpediteOnDoubt(reports map[string]Report) {
	doubts := false
	for _, r := range reports {
		for _, v := range r.Views {
			doubts = doubts || v == Doubtful
		}
	}
	for _, r := range w.records {
		if doubts && w.roundInterval > time.Second && r.view == Serving {
			r.dueAt = min(r.dueAt, r.lastOutcomeAt+time.Second)
		}
	}
}

// Record records the outcome of a probe.
func (w *Watcher) Record(now time.Duration, a Attempt, o Outcome) {
	r := w.records[a.To]
	if r == nil {
		// The director is not watched any more.
		return
	}
	r.awaitsReply = false
	r.addOutcome(now, a, o)
	if r.needsQuickRetry() {
		r.dueAt = min(r.dueAt, max(now, a.sentAt+MinReplyTimeout))
	}
}

// NextDueAt returns the earliest time at which DueProbes returns a probe, if nothing else
// changes.
func (w *Watcher) NextDueAt() time.Duration {
	next := time.Duration(math.MaxInt64)
	for _, r := range w.records {
		if r.hasBuckets && !r.awaitsReply {
			next = min(next, r.dueAt)
		}
	}
	if len(w.recentSends) >= w.maxRate {
		next = max(next, w.recentSends[0]+time.Second)
	}
	return next
}

// Report returns this director's report. The caller sets Reach and ShareReduced.
func (w *Watcher) Report(now time.Duration) Report {
	r := Report{Views: map[string]View{}}
	for name, record := range w.records {
		if v := record.reportedView(now); v != Unknown {
			r.Views[name] = v
		}
		r.ACKAnswered = r.ACKAnswered || record.ackAnsweredAt != 0 && now-record.ackAnsweredAt < ackLifetime
	}
	return r
}
