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
	// pauseBetweenMails is the pause between two mails of a rule.
	pauseBetweenMails = time.Second
	maxAlertsPerBatch = 1000
)

// SharedNotes are the cluster's memory of the alerts that were sent.
type SharedNotes interface {
	Note(subject string) core.SharedNote
	SetNote(subject string, count uint32) bool
	JobRank(job string) int
}

// A rule is a settings.AlertRule with a name that is the same on all directors.
type rule struct {
	*settings.AlertRule
	name  string
	queue *deliveryQueue
}

func (r *rule) runsLocalHookProgram() bool {
	return r.Command != nil && r.CallingConvention != health.Mon
}

func (r *rule) wantsEvent(event string) bool {
	// An alert about the director itself goes only to rules that want both server and service
	// failures and are no hooks. The other rules' programs may act on a service.
	if event == eventCheckingProblem {
		return !r.runsLocalHookProgram() && r.wantsEvent(settings.EventServerDown) && r.wantsEvent(settings.EventServiceDown)
	}
	return slices.Contains(r.Events, event)
}

func (r *rule) coversSubject(s *alertSubject) bool {
	server := !r.Server.IsValid() || r.Server == s.Server || r.Server.Port() == 0 && r.Server.Addr() == s.Server.Addr()
	return server && (r.wantsEvent(s.eventFor(health.Down)) || r.wantsEvent(s.eventFor(health.Up)))
}

// A deliveryQueue delivers one batch of alerts at a time. Each rule has its own queue, except
// that all hooks share one.
type deliveryQueue struct {
	name         string
	isDelivering bool
	// createdAt is when the queue first existed. The waits before a director takes an alert
	// over count from this time at the earliest.
	createdAt     time.Time
	lastClaimedAt time.Time
	pausedUntil   time.Time

	// deferredByKey has the mailed alerts that the mail server has deferred for some
	// recipients, by alert.key.
	deferredByKey map[string]alert
}

// An alert is one message for one rule.
type alert struct {
	*rule
	// The subject is zero for start, stop and reload.
	alertSubject
	eventName string
	// countInOutage is the number of alerts on this outage, including this one. It is 0 for a
	// recovery.
	countInOutage uint32
	cause         string

	// deferredRecipients are the recipients that lack a mail which the others have. They are
	// tried again at retryAt.
	deferredRecipients []string
	retryAt            time.Time
}

// isSentByEachDirector reports whether every director sends the alert for itself, instead of
// one director for all.
func (a *alert) isSentByEachDirector() bool {
	return a.runsLocalHookProgram() || a.isDirector() || slices.ContainsFunc(a.checks, core.IsLoopbackCheck)
}

func (a *alert) key() string { return fmt.Sprint(a.name, a.Service, a.Member.Server) }

// A schedule decides which alerts are due. It does no I/O and reads no clock.
type schedule struct {
	subjectTracker
	notes SharedNotes
	// rulesByService has the rules of each service. The zero ID has the rules for all services.
	rulesByService map[health.ServiceID][]*rule
	// allRules has each rule once.
	allRules     []*rule
	queuesByName map[string]*deliveryQueue
}

func (s *schedule) configure(set *settings.Settings) {
	oldLanes := s.queuesByName
	s.rulesByService = map[health.ServiceID][]*rule{}
	s.queuesByName = map[string]*deliveryQueue{}
	s.allRules = nil
	byName := map[string]*rule{}
	for i := range set.Alerts {
		a := &set.Alerts[i]
		name := fmt.Sprintf("%q %q %q %q %q %v %d %d %d", a.Recipients, a.Command, a.CallingConvention, a.User, a.Events, a.Server, a.FirstAlertDelay, a.RepeatInterval, a.MaxAlertsPerOutage)
		r := byName[name]
		if r == nil {
			r = &rule{AlertRule: a, name: name}
			byName[name], s.allRules = r, append(s.allRules, r)
			if r.runsLocalHookProgram() {
				// All hooks share one queue, which keeps them in order.
				name = ""
			}
			r.queue = cmp.Or(s.queuesByName[name], oldLanes[name], &deliveryQueue{name: name})
			s.queuesByName[name] = r.queue
		}
		ids := a.Services
		if ids == nil {
			ids = []health.ServiceID{{}}
		}
		for _, id := range ids {
			s.rulesByService[id] = append(s.rulesByService[id], r)
		}
	}
	s.setSubjects(&set.Config)
}

// takeDueBatches returns the alerts that this director must deliver now, grouped by their
// queues, and marks those queues busy.
func (s *schedule) takeDueBatches(now time.Time) map[*deliveryQueue][]alert {
	for _, l := range s.queuesByName {
		l.createdAt = cmp.Or(l.createdAt, now)
	}
	batches := map[*deliveryQueue][]alert{}
	s.subjectsToReport = slices.DeleteFunc(s.subjectsToReport, func(x *alertSubject) bool {
		x.mayNeedAlert = x.status == health.Down
		rules := slices.Concat(s.rulesByService[health.ServiceID{}], s.rulesByService[x.Service])
		if x.isDirector() {
			rules = s.allRules
		}
		for i, r := range rules {
			if !r.coversSubject(x) || slices.Contains(rules[:i], r) {
				continue
			}
			if r.queue.isDelivering || now.Before(r.queue.pausedUntil) || len(batches[r.queue]) == maxAlertsPerBatch {
				x.mayNeedAlert = true
			} else if a, at, owed := s.nextAlert(r, x); owed {
				x.mayNeedAlert = true
				if !now.Before(at) && !now.Before(s.sendTimeHere(&a, at)) {
					batches[r.queue] = append(batches[r.queue], a)
				}
			}
		}
		return !x.mayNeedAlert
	})
	s.addRetries(batches, now)
	for l := range batches {
		l.isDelivering = true
	}
	s.renewDeliveryClaims(now)
	return batches
}

// nextAlert returns a rule's next alert on a subject and when it is due. owed is false if
// there is none.
func (s *schedule) nextAlert(r *rule, x *alertSubject) (a alert, at time.Time, owed bool) {
	a = alert{rule: r, alertSubject: *x, eventName: x.eventFor(x.status)}
	note := x.lastAlertByRule[r.name]
	// A director reports each change once. Two whose tables differ would otherwise
	// contradict each other without end.
	fits := func(n core.SharedNote) bool { return n.Count > 0 == (x.status == health.Down) }
	reported := fits(note) && !note.WrittenAt.Before(x.statusChangedAt)
	shared := s.notes.Note(a.key())
	isSharedNewer := !a.isSentByEachDirector() && shared.WrittenAt.After(note.WrittenAt)
	if isSharedNewer && (fits(shared) || !reported) {
		note = shared
	}
	switch {
	case x.status == health.Up:
		// A service's hook also runs at the start: it may have to add an address.
		isFirstRunOfHook := r.runsLocalHookProgram() && !x.isServer() && note.WrittenAt.IsZero()
		return a, x.statusChangedAt, note.Count > 0 || isFirstRunOfHook
	case x.status == health.Unknown:
		return a, at, false
	case note.Count == 0:
		a.countInOutage = 1
		return a, x.statusChangedAt.Add(r.FirstAlertDelay), true
	}
	a.countInOutage = note.Count + 1
	return a, note.WrittenAt.Add(r.RepeatInterval), r.RepeatInterval > 0 && (r.MaxAlertsPerOutage == 0 || int(note.Count) < r.MaxAlertsPerOutage)
}

// sendTimeHere returns when this director sends an alert that is due at the given time. It
// waits takeoverDelay for each director that is ranked before it, and also while another one
// is delivering.
func (s *schedule) sendTimeHere(a *alert, at time.Time) time.Time {
	if a.isSentByEachDirector() {
		return at
	}
	// Count from the subject's last change or the queue's creation, if those are later.
	// Otherwise all directors would send an alert at once that is already overdue when they
	// start.
	at = slices.MaxFunc([]time.Time{at, a.statusChangedAt, a.queue.createdAt}, time.Time.Compare)
	rank := s.notes.JobRank(a.name)
	if claim := s.notes.Note(a.name); claim.WrittenAt.After(at) && int(claim.Count) != rank {
		at, rank = claim.WrittenAt, max(rank, 1)
	}
	return at.Add(time.Duration(rank) * takeoverDelay)
}

// renewDeliveryClaims keeps the other directors waiting while this one has deliveries to make.
func (s *schedule) renewDeliveryClaims(now time.Time) {
	for _, l := range s.queuesByName {
		if l.isDelivering && l.name != "" && now.Sub(l.lastClaimedAt) >= claimRenewInterval {
			l.lastClaimedAt = now
			s.notes.SetNote(l.name, uint32(s.notes.JobRank(l.name)))
		}
	}
}

// markSent records that an alert needs no further attempt.
func (s *schedule) markSent(a *alert, now time.Time) {
	if !a.isSentByEachDirector() {
		// If the cluster has no room for the shared note, only this director's own note below
		// records that the alert was sent.
		s.notes.SetNote(a.key(), a.countInOutage)
	}
	if x := s.subjects[a.Member]; x != nil {
		if x.lastAlertByRule == nil {
			x.lastAlertByRule = map[string]core.SharedNote{}
		}
		x.lastAlertByRule[a.name] = core.SharedNote{Count: a.countInOutage, WrittenAt: now}
	}
}

// isRetry reports whether the alert goes only to recipients that were deferred.
func (a *alert) isRetry() bool { return a.deferredRecipients != nil }

// setDeferredRecipients records which recipients still wait for alerts that were mailed. An alert
// replaces the one before it on the same subject, so the records cannot outgrow the table.
func (s *schedule) setDeferredRecipients(alerts []alert, waiting []string, now time.Time) {
	for _, a := range alerts {
		switch {
		// The alerts on start, stop and reload get only one attempt.
		case a.status == health.Unknown:
		case waiting == nil:
			delete(a.queue.deferredByKey, a.key())
		default:
			if a.queue.deferredByKey == nil {
				a.queue.deferredByKey = map[string]alert{}
			}
			a.deferredRecipients, a.retryAt = waiting, now.Add(retryInterval)
			a.queue.deferredByKey[a.key()] = a
		}
	}
}

// addRetries gives each idle queue a batch of deferred alerts that are due and have the same
// recipients. It forgets the alerts that are no longer true.
func (s *schedule) addRetries(batches map[*deliveryQueue][]alert, now time.Time) {
	for _, l := range s.queuesByName {
		if l.isDelivering || now.Before(l.pausedUntil) || batches[l] != nil {
			continue
		}
		for _, key := range slices.Sorted(maps.Keys(l.deferredByKey)) {
			a, batch := l.deferredByKey[key], batches[l]
			hasSameRecipients := batch == nil || slices.Equal(a.deferredRecipients, batch[0].deferredRecipients)
			if x := s.subjects[a.Member]; x == nil || !x.statusChangedAt.Equal(a.statusChangedAt) {
				delete(l.deferredByKey, key)
			} else if !now.Before(a.retryAt) && len(batch) < maxAlertsPerBatch && hasSameRecipients {
				batches[l] = append(batch, a)
			}
		}
	}
}
