package alert

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"saru/health"
	"saru/internal/checkd/cluster/core"
	"saru/internal/checkd/settings"
)

const (
	takeover   = 10 * time.Second // for each director that comes before this one
	renewEvery = 3 * time.Second  // a busy lane's claim
	retryAfter = time.Minute
	mailPause  = time.Second // between two mails of a rule
	maxBatch   = 1000
)

// Notes are the cluster's memory of the alerts that were sent.
type Notes interface {
	Note(subject string) core.Note
	SetNote(subject string, count uint32) bool
	JobRank(job string) int
}

// A rule is a settings.AlertRule with a name that all directors derive alike.
type rule struct {
	*settings.AlertRule
	name string
	lane *lane
}

func (r *rule) isHook() bool { return r.Command != nil && r.Convention != health.Mon }

func (r *rule) wants(event string) bool {
	if event == onTrouble { // a hook or a narrower rule may act on the service
		return !r.isHook() && r.wants(settings.OnDown) && r.wants(settings.OnServiceDown)
	}
	return slices.Contains(r.On, event)
}

func (r *rule) covers(s *subject) bool {
	server := !r.Server.IsValid() || r.Server == s.Server || r.Server.Port() == 0 && r.Server.Addr() == s.Server.Addr()
	return server && (r.wants(s.event(health.Down)) || r.wants(s.event(health.Up)))
}

// A lane delivers one batch of alerts at a time.
type lane struct {
	name    string
	busy    bool
	created time.Time // no turn for an alert begins earlier
	claimed time.Time
	resume  time.Time

	// deferred has, by key, the alerts that some recipients still wait for.
	deferred map[string]alert
}

// An alert is one message for one rule.
type alert struct {
	*rule
	subject        // zero for start, stop and reload
	on      string // the event
	count   uint32 // of the alerts on this outage, with this one; 0 for a recovery
	cause   string

	// waiting has the recipients that lack a mail which the others have. They are tried at retryAt.
	waiting []string
	retryAt time.Time
}

// isLocal reports whether each director sends the alert for itself.
func (a *alert) isLocal() bool {
	return a.isHook() || a.isDirector() || slices.ContainsFunc(a.probes, core.IsLocal)
}

func (a *alert) key() string { return fmt.Sprint(a.name, a.Service, a.Member.Server) }

// A schedule decides which alerts are due. It does no I/O and reads no clock.
type schedule struct {
	watch
	notes Notes
	rules map[health.ServiceID][]*rule // the zero ID has those for all services
	all   []*rule                      // each name once
	lanes map[string]*lane
}

func (s *schedule) configure(set *settings.Settings) {
	oldLanes := s.lanes
	s.rules, s.lanes, s.all = map[health.ServiceID][]*rule{}, map[string]*lane{}, nil
	byName := map[string]*rule{}
	for i := range set.Alerts {
		a := &set.Alerts[i]
		name := fmt.Sprintf("%q %q %q %q %q %v %d %d %d", a.Mail, a.Command, a.Convention, a.User, a.On, a.Server, a.After, a.Every, a.Limit)
		r := byName[name]
		if r == nil {
			r = &rule{AlertRule: a, name: name}
			byName[name], s.all = r, append(s.all, r)
			if r.isHook() {
				name = "" // one lane keeps the order of all hooks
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
	s.follow(&set.Config)
}

// due returns the batches to deliver now, and marks their lanes busy.
func (s *schedule) due(now time.Time) map[*lane][]alert {
	for _, l := range s.lanes {
		l.created = cmp.Or(l.created, now)
	}
	batches := map[*lane][]alert{}
	s.pending = slices.DeleteFunc(s.pending, func(x *subject) bool {
		x.pending = x.status == health.Down
		rules := slices.Concat(s.rules[health.ServiceID{}], s.rules[x.Service])
		if x.isDirector() {
			rules = s.all
		}
		for i, r := range rules {
			if !r.covers(x) || slices.Contains(rules[:i], r) {
				continue
			}
			if r.lane.busy || now.Before(r.lane.resume) || len(batches[r.lane]) == maxBatch {
				x.pending = true
			} else if a, at, owed := s.next(r, x); owed {
				if x.pending = true; !now.Before(at) && !now.Before(s.turn(&a, at)) {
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
	s.claim(now)
	return batches
}

// next returns a rule's next alert on a subject, and its time.
func (s *schedule) next(r *rule, x *subject) (a alert, at time.Time, owed bool) {
	a = alert{rule: r, subject: *x, on: x.event(x.status)}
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

// turn returns when this director sends an alert that is due at the given time.
func (s *schedule) turn(a *alert, at time.Time) time.Time {
	if a.isLocal() {
		return at
	}
	// If an alert is overdue from the start, all turns would come at once.
	at = slices.MaxFunc([]time.Time{at, a.since, a.lane.created}, time.Time.Compare)
	rank := s.notes.JobRank(a.name)
	if claim := s.notes.Note(a.name); claim.At.After(at) && int(claim.Count) != rank {
		at, rank = claim.At, max(rank, 1)
	}
	return at.Add(time.Duration(rank) * takeover)
}

// claim keeps the other directors waiting while this one has deliveries to make.
func (s *schedule) claim(now time.Time) {
	for _, l := range s.lanes {
		if l.busy && l.name != "" && now.Sub(l.claimed) >= renewEvery {
			l.claimed = now
			s.notes.SetNote(l.name, uint32(s.notes.JobRank(l.name)))
		}
	}
}

// sent records that an alert needs no further attempt.
func (s *schedule) sent(a *alert, now time.Time) {
	if !a.isLocal() {
		s.notes.SetNote(a.key(), a.count) // if the cluster has no room, the own note must do
	}
	if x := s.subjects[a.Member]; x != nil {
		if x.notes == nil {
			x.notes = map[string]core.Note{}
		}
		x.notes[a.name] = core.Note{Count: a.count, At: now}
	}
}
