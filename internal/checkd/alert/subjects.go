package alert

import (
	"net/netip"
	"time"

	"saru/health"
	"saru/internal/checkd/cluster/core"
	"saru/internal/checkd/settings"
)

// eventCheckingProblem is the event of a director whose checks do not work, and of its recovery.
const eventCheckingProblem = "trouble"

// An alertSubject is what an alert is about: a real server of a service or, with a zero Server, the
// service. With a zero Member it is this director.
type alertSubject struct {
	health.Member
	// serviceName is the service's name.
	serviceName string
	checks      []*health.TargetCheck

	status health.Status
	reason health.Reason
	// statusChangedAt is the time of the last change of status, and previousChangeAt that of
	// the change before.
	statusChangedAt, previousChangeAt time.Time
	mayNeedAlert                      bool

	// lastAlertByRule has, by rule, the last alert that this director sent.
	lastAlertByRule map[string]core.SharedNote
}

func (s *alertSubject) isServer() bool { return s.Server.IsValid() }

func (s *alertSubject) isDirector() bool { return s.Member == health.Member{} }

func (s *alertSubject) eventFor(status health.Status) string {
	if s.isDirector() {
		return eventCheckingProblem
	}
	if s.isServer() {
		return [...]string{health.Up: settings.EventServerUp, health.Down: settings.EventServerDown}[status]
	}
	return [...]string{health.Up: settings.EventServiceUp, health.Down: settings.EventServiceDown}[status]
}

// A subjectTracker follows the health of all subjects in the table.
type subjectTracker struct {
	subjects map[health.Member]*alertSubject
	// firstRowByService points to the first row of each service as it was last seen. A changed
	// service gets a new slice of rows, so the same pointer means no change.
	firstRowByService map[health.ServiceID]*health.Row
	// subjectsToReport lists the subjects on which an alert may be owed.
	subjectsToReport []*alertSubject
}

func (t *subjectTracker) setSubjects(config *health.Config) {
	old := t.subjects
	*t = subjectTracker{subjects: map[health.Member]*alertSubject{}, firstRowByService: map[health.ServiceID]*health.Row{}}
	add := func(s *health.Service, server netip.AddrPort, checks []*health.TargetCheck) {
		m := health.Member{Service: s.ID, Server: server}
		x := old[m]
		if x == nil {
			x = &alertSubject{Member: m}
		}
		x.serviceName = s.Name
		x.checks = checks
		x.mayNeedAlert = true
		t.subjects[m], t.subjectsToReport = x, append(t.subjectsToReport, x)
	}
	add(new(health.Service), netip.AddrPort{}, nil)
	for i := range config.Services {
		s := &config.Services[i]
		for _, server := range s.Servers {
			add(s, server.Addr, server.Probes)
		}
		add(s, netip.AddrPort{}, nil)
	}
}

func (t *subjectTracker) observeTable(table health.Table, now time.Time) {
	for i := range table {
		e := &table[i]
		// A service that has lost its last server is down. One that never had any is not reported.
		if x := t.subjects[health.Member{Service: e.ID}]; len(e.Rows) == 0 && x != nil && x.status == health.Up {
			t.setStatus(x.Member, health.Down, health.NoQuorum, now)
		}
		if len(e.Rows) == 0 || t.firstRowByService[e.ID] == &e.Rows[0] {
			continue
		}
		t.firstRowByService[e.ID] = &e.Rows[0]
		anyUp, unchecked := false, false
		for _, row := range e.Rows {
			status := alertStatusForReason(row.Reason)
			// An idle backup has checks, and may have recovered.
			if row.Reason == health.Standby {
				status = row.Status
			}
			t.setStatus(health.Member{Service: e.ID, Server: row.Addr}, status, row.Reason, now)
			anyUp = anyUp || status == health.Up && row.Reason != health.NotPrimary
			unchecked = unchecked || row.Reason == health.Unchecked || row.Reason == health.Adopted
		}
		if e.Quorate && anyUp {
			t.setStatus(health.Member{Service: e.ID}, health.Up, "", now)
		} else if !unchecked {
			t.setStatus(health.Member{Service: e.ID}, health.Down, health.NoQuorum, now)
		}
	}
}

// observeCheckingProblem marks this director as down while its checks do not work, and as up
// when problem is "". problem comes from Cluster.CheckingProblem.
func (t *subjectTracker) observeCheckingProblem(problem string, now time.Time) {
	status := health.Up
	if problem != "" {
		status = health.Down
	}
	t.setStatus(health.Member{}, status, health.Reason(problem), now)
}

// alertStatusForReason returns the status that alerts report for a reason. It is Unknown for a
// drained server, so maintenance silences the server's alerts.
func alertStatusForReason(r health.Reason) health.Status {
	switch r {
	// A server that fails on this director alone is this director's problem, and not the
	// server's.
	case health.Healthy, health.Starting, health.Loaded, health.NoQuorum, health.Missed:
		return health.Up
	// A standby is as it should be, which also ends the outage of a former or second primary.
	case health.NotPrimary:
		return health.Up
	case health.Failed, health.FailedOpen, health.Spared, health.Withdrawn, health.SecondPrimary:
		return health.Down
	}
	return health.Unknown
}

func (t *subjectTracker) setStatus(m health.Member, status health.Status, reason health.Reason, now time.Time) {
	x := t.subjects[m]
	// The member is a fallback, or a reload is under way.
	if x == nil {
		return
	}
	x.reason = reason
	if status == x.status {
		return
	}
	x.status = status
	x.previousChangeAt = x.statusChangedAt
	x.statusChangedAt = now
	if !x.mayNeedAlert {
		x.mayNeedAlert, t.subjectsToReport = true, append(t.subjectsToReport, x)
	}
}
