package checkd

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"saru/internal/checkd/api"
	"saru/internal/checkd/names"
	"saru/internal/checkd/settings"
)

// mostNameProblems keeps the status readable when a name server fails for all names.
const mostNameProblems = 20

// report adds the followed names and their problems to a status.
func (f *follower) report(st *api.Status) {
	s := f.d.reloader.current.Load().Settings
	servers := map[names.Query]int{}
	for _, all := range s.Found {
		for i, found := range all {
			if i == 0 || found.Query != all[i-1].Query { // Several SRV targets may have one address.
				servers[found.Query]++
			}
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	var problems []string
	leftOut := slices.Clone(s.LeftOut)
	for _, q := range s.Queries {
		n := f.names[q]
		if n == nil { // A reload is under way.
			continue
		}
		st.Names = append(st.Names, api.Name{
			Name: q.Name, Type: q.Type(), Servers: servers[q], Rotating: n.tracker.Rotating(),
			Answered: n.answered, FailingSince: n.failing, Error: n.failure,
		})
		if problem := n.problem(q, servers[q]); problem != "" {
			problems = append(problems, problem)
		}
		leftOut = append(leftOut, n.leftOut...)
	}
	slices.Sort(leftOut)
	problems = append(problems, slices.Compact(leftOut)...)
	st.Problems = append(st.Problems, problems[:min(len(problems), mostNameProblems)]...)
}

func (n *followedName) problem(q names.Query, servers int) string {
	since := n.failing.Local().Format(time.DateTime)
	switch {
	case n.failure != "" && servers > 0:
		return fmt.Sprintf("%v keeps its last servers, because it has not resolved here since %s: %s; check the name and its name server", q, since, n.failure)
	case n.failure != "":
		return fmt.Sprintf("%v has no servers, and has not resolved here since %s: %s; check the name and its name server", q, since, n.failure)
	case slices.Equal(n.endpoints, []names.Endpoint{names.NoService}):
		return fmt.Sprintf(`%v has no servers, because its target is "."; give it SRV records, or remove it from the file`, q)
	}
	return ""
}

// serversCalled returns the servers that a followed name or an SRV target stands for now,
// on any port if port is 0. It asks no name server, whose answer might be another one.
func serversCalled(s *settings.Settings, name string, port uint16) (all []netip.AddrPort, followed bool) {
	followed = slices.ContainsFunc(s.Queries, func(q names.Query) bool { return names.Equal(q.Name, name) })
	for m, ofServer := range s.Found {
		for _, found := range ofServer {
			if !names.Equal(found.Query.Name, name) && (found.Target == "" || !names.Equal(found.Target, name)) {
				continue
			}
			switch followed = true; {
			case names.Equal(found.Target, name), !found.Query.SRV:
				all = append(all, netip.AddrPortFrom(m.Server.Addr(), port))
			case port == 0 || port == m.Server.Port():
				all = append(all, m.Server) // The host's other ports may belong to other names.
			}
		}
	}
	slices.SortFunc(all, netip.AddrPort.Compare)
	return slices.Compact(all), followed
}

// isFollowed reports whether NAME or NAME:PORT stands for servers that come from DNS.
func isFollowed(s *settings.Settings, server string) bool {
	name, port, _ := settings.SplitPort(server)
	_, followed := serversCalled(s, name, port)
	return followed
}

// nameOf returns the first name that a server was found by, or "".
func nameOf(found []settings.Found) string {
	if len(found) == 0 {
		return ""
	}
	return strings.TrimSuffix(cmp.Or(found[0].Target, found[0].Query.Name), ".")
}

func describeEndpoint(q names.Query, e names.Endpoint) string {
	switch {
	case e == names.NoService:
		return `the target "."`
	case q.SRV:
		return fmt.Sprintf("%v (priority %d, weight %d)", e.Addr, e.Priority, e.Weight)
	}
	return host(e.Addr)
}

func abridge(list []string) string {
	const most = 8
	if len(list) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(list[:most], ", "), len(list)-most)
	}
	return strings.Join(list, ", ")
}
