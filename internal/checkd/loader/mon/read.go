package mon

import (
	"path"
	"slices"
	"strings"
	"time"

	"saru/health"
	"saru/internal/checkd/settings"
)

type reader struct {
	*settings.Report
	file   *settings.File
	dirs   map[string]string   // basedir, mondir and alertdir
	groups map[string][]string // hosts by group

	virtuals map[virtualKey]*settings.Service
	members  map[memberKey]*member
	order    []*member
}

// Read adds the real servers of the file called name to f, and reports errors and remarks.
func Read(f *settings.File, name string, text []byte, report *settings.Report) {
	r := &reader{
		Report: report, file: f, groups: map[string][]string{},
		dirs:     map[string]string{"basedir": "/usr/lib/mon", "mondir": "mon.d", "alertdir": "alert.d"},
		virtuals: map[virtualKey]*settings.Service{}, members: map[memberKey]*member{},
	}
	for _, s := range r.scan(r.logicalLines(name, text)) {
		r.service(s)
	}
	for _, m := range r.order {
		m.service.AddServer(m.at, m.Server)
	}
}

func (r *reader) skip(l line) {
	r.Remarkf(l.at, "%s is not taken: it has no meaning for checkd", l.keyword)
}

func (r *reader) global(l line) {
	switch l.keyword {
	case "basedir", "mondir", "alertdir":
		first, _, several := strings.Cut(l.text, ":")
		if r.dirs[l.keyword] = strings.TrimSpace(first); several {
			r.Remarkf(l.at, "%s: only the first directory is taken; check the programs' paths", l.keyword)
		}
	case "maxprocs":
		r.file.MaxPrograms = r.count(l)
	default:
		r.skip(l)
	}
}

// command gives a command's program its directory.
func (r *reader) command(dir, text string) string {
	if dir = r.dirs[dir]; !path.IsAbs(dir) {
		dir = path.Join(r.dirs["basedir"], dir)
	}
	if text == "" || path.IsAbs(text) {
		return text
	}
	return path.Clean(dir) + "/" + text
}

// A monitor is a service's program with its schedule and its hosts.
type monitor struct {
	at       settings.Place
	program  *health.Program
	interval time.Duration
	hosts    []string
}

func (r *reader) monitor(s *service) monitor {
	m := monitor{hosts: slices.Clone(r.groups[s.group])}
	if len(m.hosts) == 0 {
		m.hosts = []string{s.group} // a watch without a group names a host
	}
	for _, l := range s.lines {
		switch l.keyword {
		case "interval":
			m.interval = r.duration(l)
		case "exclude_hosts":
			excluded := strings.Fields(l.text)
			m.hosts = slices.DeleteFunc(m.hosts, func(host string) bool { return slices.Contains(excluded, host) })
		case "monitor":
			text, withoutHosts := strings.CutSuffix(l.text, ";;")
			m.at, m.program = l.at, &health.Program{Run: r.command("mondir", strings.TrimSpace(text)), Env: s.env}
			if withoutHosts {
				m.program.Convention = health.Keepalived
			}
		default:
			r.skip(l)
		}
	}
	return m
}

func (r *reader) service(s *service) {
	m := r.monitor(s)
	var members []*member
	var alerts []settings.Alert
	for _, b := range s.periods {
		p := r.period(b, m.interval)
		alerts = append(alerts, p.alerts...)
		for _, call := range p.calls {
			if member := r.member(call); member != nil && !slices.Contains(members, member) {
				members = append(members, member)
				member.Checks = append(member.Checks, r.checks(s, m, member.Address, p.failures)...)
			}
		}
	}
	if len(members) == 0 {
		r.Remarkf(s.at, "service %s of %s calls no lvs.alert: its hosts (%s) and alerts are not taken", s.text, s.group, strings.Join(m.hosts, " "))
		r.checks(s, m, "", 1)
		return
	}
	alerted := map[string]bool{} // a host may be in several virtual services
	for _, member := range members {
		host, _, _ := settings.SplitPort(member.Address)
		if alerted[host] {
			continue
		}
		alerted[host] = true
		for _, a := range alerts {
			a.Server = host
			member.service.Alerts = append(member.service.Alerts, &a)
		}
	}
}

// checks adds a server's checks to the file and returns their names.
func (r *reader) checks(s *service, m monitor, server string, fall int) (names []string) {
	if m.program == nil || m.interval == 0 {
		r.Remarkf(s.at, "service %s lacks a monitor or an interval, so it gives no check", s.text)
		return nil
	}
	host, _, _ := settings.SplitPort(server)
	addresses := m.hosts
	if server == "" || m.program.Convention == health.Keepalived {
		addresses = []string{""}
	} else if slices.Contains(m.hosts, host) {
		if addresses = []string{""}; len(m.hosts) > 1 {
			r.Remarkf(s.at, "each real server follows its own check; in mon any host of %s takes all of them out", s.group)
		}
	}
	for _, address := range addresses {
		c := &settings.Check{Origin: settings.Origin{Start: m.at}, Program: m.program, Address: address}
		c.SetTiming(m.interval, max(m.interval, time.Minute), fall) // mon has no time limit; its monitors have their own
		names = append(names, r.file.AddCheck(c))
	}
	return names
}
