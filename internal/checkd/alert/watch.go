package alert

import (
	"net/netip"
	"time"

	"saru/health"
	"saru/internal/checkd/cluster/core"
	"saru/internal/checkd/settings"
)

// onTrouble is the event of a director that cannot judge the servers, and of its recovery.
const onTrouble = "trouble"

// A subject is a real server of a service or, with a zero Server, the service. With a zero
// Member it is this director.
type subject struct {
	health.Member
	label  string // the service's name
	probes []*health.TargetCheck

	status        health.Status
	reason        health.Reason
	since, before time.Time // the last change of status, and the one before
	pending       bool

	notes map[string]core.Note // by rule: the last alert that this director sent
}

func (s *subject) isServer() bool { return s.Server.IsValid() }

func (s *subject) isDirector() bool { return s.Member == health.Member{} }

func (s *subject) event(status health.Status) string {
	if s.isDirector() {
		return onTrouble
	}
	if s.isServer() {
		return [...]string{health.Up: settings.OnUp, health.Down: settings.OnDown}[status]
	}
	return [...]string{health.Up: settings.OnServiceUp, health.Down: settings.OnServiceDown}[status]
}

// A watch follows the health of all subjects in the table.
type watch struct {
	subjects map[health.Member]*subject
	seen     map[health.ServiceID]*health.Row // each entry's first row, to skip unchanged ones
	pending  []*subject                       // that an alert may be owed on
}

func (w *watch) follow(config *health.Config) {
	old := w.subjects
	*w = watch{subjects: map[health.Member]*subject{}, seen: map[health.ServiceID]*health.Row{}}
	add := func(s *health.Service, server netip.AddrPort, probes []*health.TargetCheck) {
		m := health.Member{Service: s.ID, Server: server}
		x := old[m]
		if x == nil {
			x = &subject{Member: m}
		}
		x.label, x.probes, x.pending = s.Name, probes, true
		w.subjects[m], w.pending = x, append(w.pending, x)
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

func (w *watch) observe(table health.Table, now time.Time) {
	for i := range table {
		e := &table[i]
		// A service that has lost its last server is down. One that never had any is not reported.
		if x := w.subjects[health.Member{Service: e.ID}]; len(e.Rows) == 0 && x != nil && x.status == health.Up {
			w.set(x.Member, health.Down, health.NoQuorum, now)
		}
		if len(e.Rows) == 0 || w.seen[e.ID] == &e.Rows[0] {
			continue
		}
		w.seen[e.ID] = &e.Rows[0]
		anyUp, unchecked := false, false
		for _, row := range e.Rows {
			status := statusOf(row.Reason)
			if row.Reason == health.Standby { // An idle backup has checks, and may have recovered.
				status = row.Status
			}
			w.set(health.Member{Service: e.ID, Server: row.Addr}, status, row.Reason, now)
			anyUp = anyUp || status == health.Up
			unchecked = unchecked || row.Reason == health.Unchecked || row.Reason == health.Adopted
		}
		if e.Quorate && anyUp {
			w.set(health.Member{Service: e.ID}, health.Up, "", now)
		} else if !unchecked {
			w.set(health.Member{Service: e.ID}, health.Down, health.NoQuorum, now)
		}
	}
}

// observeTrouble takes the answer of Cluster.CheckingProblem.
func (w *watch) observeTrouble(trouble string, now time.Time) {
	status := health.Up
	if trouble != "" {
		status = health.Down
	}
	w.set(health.Member{}, status, health.Reason(trouble), now)
}

// statusOf is Unknown for a drained server: maintenance silences its alerts.
func statusOf(r health.Reason) health.Status {
	switch r {
	case health.Healthy, health.Starting, health.Loaded, health.NoQuorum, health.Missed: // a miss is this director's trouble
		return health.Up
	case health.Failed, health.FailedOpen, health.Spared, health.Withdrawn:
		return health.Down
	}
	return health.Unknown
}

func (w *watch) set(m health.Member, status health.Status, reason health.Reason, now time.Time) {
	x := w.subjects[m]
	if x == nil { // a fallback, or a reload is under way
		return
	}
	if x.reason = reason; status == x.status {
		return
	}
	x.status, x.since, x.before = status, now, x.since
	if !x.pending {
		x.pending, w.pending = true, append(w.pending, x)
	}
}
