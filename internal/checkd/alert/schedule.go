package alert

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"saru/health"
	"saru/internal/checkd/cluster/core"
	"saru/internal/checkd/settings"
)

const (
	// takeoverDelay is how long a director gives each director ranked before it to send an
	// alert, before it sends the alert itself.
	takeoverDelay = 10 * time.Second
	// claimRenewInterval is how often a director that is delivering alerts informs the others
	// of that, so that they do not take over.
	claimRenewInterval = 3 * time.Second
	retryInterval      = time.Minute
	// mailPause is the pause between two mails of a rule.
	mailPause = time.Second
	maxBatch  = 1000
)

// Notes are the cluster's memory of the alerts that were sent.
type Notes interface {
	Note(subject string) core.Note
	SetNote(subject string, count uint32) bool
	JobRank(job string) int
}

// A rule is a settings.AlertRule with a name that is the same on all directors.
type rule struct {
	*settings.AlertRule
	name string
	lane *lane
}

func (r *rule) isHook() bool { return r.Command != nil && r.Convention != health.Mon }

func (r *rule) wantsEvent(event string) bool {
	// An alert about the director itself goes only to rules that want both server and service
	// failures and are no hooks. The other rules' programs may act on a service.
	if event == onCheckingProblem {
		return !r.isHook() && r.wantsEvent(settings.OnDown) && r.wantsEvent(settings.OnServiceDown)
	}
	return slices.Contains(r.On, event)
}

func (r *rule) coversSubject(s *subject) bool {
	server := !r.Server.IsValid() || r.Server == s.Server || r.Server.Port() == 0 && r.Server.Addr() == s.Server.Addr()
	return server && (r.wantsEvent(s.eventFor(health.Down)) || r.wantsEvent(s.eventFor(health.Up)))
}

// A lane delivers one batch of alerts at a time. Each rule has its own lane, except that all
// hooks share one.
type lane struct {
	name string
	busy bool
	// createdAt is when the queue first existed. The waits before a director takes an alert
	// over count from this time at the earliest.
	createdAt time.Time
	claimedAt time.Time
	resumeAt  time.Time

	// deferredByKey has the mailed alerts that the mail server has deferred for some
	// recipients, by alert.key.
	deferred map[string]alert
}

// An alert is one message for one rule.
type alert struct {
	*rule
	// The subject is zero for start, stop and reload.
	subject
	eventName string
	// count is the number of alerts on this outage, including this one. It is 0 for a
	// recovery.
	count uint32
	cause string

	// deferredRecipients are the recipients that lack a mail which the others have. They are
	// tried again at retryAt.
	deferredRecipients []string
	retryAt            time.Time
}

// isSentByEachDirector reports whether every director sends the alert for itself, instead of
// one director for all.
func (a *alert) isLocal() bool {
	return a.isHook() || a.isDirector() || slices.ContainsFunc(a.checks, core.IsLocal)
}

func (a *alert) key() string { return fmt.Sprint(a.name, a.Service, a.Member.Server) }

// A schedule decides which alerts are due. It does no I/O and reads no clock.
type schedule struct {
	subjectTracker
	notes Notes
	// rules has the rules of each service. The zero ID has the rules for all services.
	rules map[health.ServiceID][]*rule
	// allRules has each rule once.
	allRules []*rule
	lanes    map[string]*lane
}

func (s *schedule) configure(set *settings.Settings) {
	oldLanes := s.lanes
	s.rules, s.lanes, s.allRules = map[health.ServiceID][]*rule{}, map[string]*lane{}, nil
	byName := map[string]*rule{}
	for i := range set.Alerts {
		a := &set.Alerts[i]
		name := fmt.Sprintf("%q %q %q %q %q %v %d %d %d", a.Mail, a.Command, a.Convention, a.User, a.On, a.Server, a.After, a.Every, a.Limit)
		r := byName[name]
		if r == nil {
			r = &rule{AlertRule: a, name: name}
			byName[name], s.allRules = r, append(s.allRules, r)
			if r.isHook() {
				// All hooks share one lane, which keeps them in order.
				name = ""
			}
			r.lane = cmp.Or(s.lanes[name], oldLanes[name], &lane{name: name})
			s.lanes[name] = r.lane
		}
		ids := a.Services
		if ids == nil {
			ids = []health.ServiceID{{}}
		}
		for _, id := range ids {
			s.rules[id] = append(s.rules[id], r)
		}
	}
	s.setSubjects(&set.Config)
}

// takeDueBatches returns the alerts that this director must deliver now, grouped by their
// queues, and marks those queues busy.
func (s *schedule) takeDueBatches(now time.Time) map[*lane][]alert {
	for _, l := range s.lanes {
		l.createdAt = cmp.Or(l.createdAt, now)
	}
	batches := map[*lane][]alert{}
	s.pending = slices.DeleteFunc(s.pending, func(x *subject) bool {
		x.pending = x.status == health.Down
		rules := slices.Concat(s.rules[health.ServiceID{}], s.rules[x.Service])
		if x.isDirector() {
			rules = s.allRules
		}
		for i, r := range rules {
			if !r.coversSubject(x) || slices.Contains(rules[:i], r) {
				continue
			}
			if r.lane.busy || now.Before(r.lane.resumeAt) || len(batches[r.lane]) == maxBatch {
				x.pending = true
			} else if a, at, owed := s.nextAlert(r, x); owed {
				if x.pending = true; !now.Before(at) && !now.Before(s.ownTurnAt(&a, at)) {
					batches[r.lane] = append(batches[r.lane], a)
				}
			}
		}
		return !x.pending
	})
	s.addRetries(batches, now)
	for l := range batches {
		l.busy = true
	}
	s.renewClaims(now)
	return batches
}

// nextAlert returns a rule's next alert on a subject and when it is due. owed is false if
// there is none.
func (s *schedule) nextAlert(r *rule, x *subject) (a alert, at time.Time, owed bool) {
	a = alert{rule: r, subject: *x, eventName: x.eventFor(x.status)}
	note := x.notes[r.name]
	// A director reports each change once. Two whose tables differ would otherwise
	// contradict each other without end.
	fits := func(n core.Note) bool { return n.Count > 0 == (x.status == health.Down) }
	reported := fits(note) && !note.At.Before(x.since)
	if shared := s.notes.Note(a.key()); !a.isLocal() && shared.At.After(note.At) && (fits(shared) || !reported) {
		note = shared
	}
	switch {
	case x.status == health.Up:
		// A service's hook also runs at the start: it may have to add an address.
		return a, x.since, note.Count > 0 || r.isHook() && !x.isServer() && note.At.IsZero()
	case x.status == health.Unknown:
		return a, at, false
	case note.Count == 0:
		a.count = 1
		return a, x.since.Add(r.After), true
	}
	a.count = note.Count + 1
	return a, note.At.Add(r.Every), r.Every > 0 && (r.Limit == 0 || int(note.Count) < r.Limit)
}

// sendTimeHere returns when this director sends an alert that is due at the given time. It
// waits takeoverDelay for each director that is ranked before it, and also while another one
// is delivering.
func (s *schedule) ownTurnAt(a *alert, at time.Time) time.Time {
	if a.isLocal() {
		return at
	}
	// Count from the subject's last change or the queue's creation, if those are later.
	// Otherwise all directors would send an alert at once that is already overdue when they
	// start.
	at = slices.MaxFunc([]time.Time{at, a.since, a.lane.createdAt}, time.Time.Compare)
	rank := s.notes.JobRank(a.name)
	if claim := s.notes.Note(a.name); claim.At.After(at) && int(claim.Count) != rank {
		at, rank = claim.At, max(rank, 1)
	}
	return at.Add(time.Duration(rank) * takeoverDelay)
}

// renewClaims keeps the other directors waiting while this one has deliveries to make.
func (s *schedule) renewClaims(now time.Time) {
	for _, l := range s.lanes {
		if l.busy && l.name != "" && now.Sub(l.claimedAt) >= claimRenewInterval {
			l.claimedAt = now
			s.notes.SetNote(l.name, uint32(s.notes.JobRank(l.name)))
		}
	}
}

// markSent records that an alert needs no further attempt.
func (s *schedule) markSent(a *alert, now time.Time) {
	if !a.isLocal() {
		// If the cluster has no room for the shared note, only this director's own note below
		// records that the alert was sent.
		s.notes.SetNote(a.key(), a.count)
	}
	if x := s.subjects[a.Member]; x != nil {
		if x.notes == nil {
			x.notes = map[string]core.Note{}
		}
		x.notes[a.name] = core.Note{Count: a.count, At: now}
	}
}

// isRetry reports whether the alert goes only to recipients that were deferred.
func (a *alert) isRetry() bool { return a.deferredRecipients != nil }

// setDeferred records which recipients still wait for alerts that were mailed. An alert
// replaces the one before it on the same subject, so the records cannot outgrow the table.
func (s *schedule) setDeferred(alerts []alert, waiting []string, now time.Time) {
	for _, a := range alerts {
		switch {
		// The alerts on start, stop and reload get only one attempt.
		case a.status == health.Unknown:
		case waiting == nil:
			delete(a.lane.deferred, a.key())
		default:
			if a.lane.deferred == nil {
				a.lane.deferred = map[string]alert{}
			}
			a.deferredRecipients, a.retryAt = waiting, now.Add(retryInterval)
			a.lane.deferred[a.key()] = a
		}
	}
}

// addRetries gives each idle lane a batch of deferred alerts that are due and have the same
// recipients. It forgets the alerts that are no longer true.
func (s *schedule) addRetries(batches map[*lane][]alert, now time.Time) {
	for _, l := range s.lanes {
		if l.busy || now.Before(l.resumeAt) || batches[l] != nil {
			continue
		}
		for _, key := range slices.Sorted(maps.Keys(l.deferred)) {
			a, batch := l.deferred[key], batches[l]
			if x := s.subjects[a.Member]; x == nil || !x.since.Equal(a.since) {
				delete(l.deferred, key)
			} else if !now.Before(a.retryAt) && len(batch) < maxBatch && (batch == nil || slices.Equal(a.deferredRecipients, batch[0].deferredRecipients)) {
				batches[l] = append(batch, a)
			}
		}
	}
}
