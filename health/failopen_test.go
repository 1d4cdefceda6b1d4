package health

import (
	"net/netip"
	"strings"
	"testing"
)

func TestFailingOpenUsesOnlyTheServersThatMostLikelyServe(t *testing.T) {
	// A server answers wrongly (w), is off (s), or refuses its own port (r) or another one (o). With p it
	// refuses its own address, and passes the path check. With n it is off, and passes that of full NAT.
	for servers, want := range map[string]string{
		"wws": "2 2 -", "wr": "2 -", "wo": "2 -", "sor": "2 2 -", "rr": "2 2", "pw": "2 2", "ps": "2 -", "wn": "2 -",
	} {
		s, st := serviceWithStatuses(strings.Repeat("d", len(servers)))
		s.FailOpen, st.Symptoms = true, map[TargetCheckID]Symptoms{}
		for i, letter := range servers {
			p := s.Servers[i].Probes[0]
			p.Target = serverAddr(i)
			if letter == 's' || letter == 'o' || letter == 'n' {
				p.Target = netip.AddrPortFrom(p.Target.Addr(), 8008)
			}
			st.Symptoms[p.ID] = Symptoms{IsSilent: letter == 's' || letter == 'n', CannotConnect: letter != 'w'}
			if letter == 'p' || letter == 'n' {
				path := &TargetCheck{ID: TargetCheckID{9}, Check: &Check{Protocol: &Path{}}, Service: ServiceID{Addr: netip.MustParseAddrPort("10.9.0.100:0")}}
				if letter == 'n' {
					path.Check.Source = path.Service.Addr.Addr()
				}
				s.Servers[i].Probes = append(s.Servers[i].Probes, path)
				st.Verdicts[path.ID] = Verdict{Status: Up}
			}
		}
		e := s.Entry(st, at(0))
		if got := weights(e); got != want {
			t.Errorf("%s: weights %s, want %s", servers, got, want)
		}
		for i, row := range e.Rows {
			if row.RefusesClients != (servers[i] == 'r') {
				t.Errorf("%s: row %d is %+v", servers, i, row)
			}
		}
	}
}

// Under anycast the site must withdraw, although a lone director never takes its last server out.
func TestSparedServerStillCountsAsRefusing(t *testing.T) {
	s, st := serviceWithStatuses("d")
	p := s.Servers[0].Probes[0]
	p.Target = serverAddr(0)
	st.Symptoms = map[TargetCheckID]Symptoms{p.ID: {CannotConnect: true}}
	if row := s.GuardedEntry(st, LoneVerdicts{p.ID: 1}, at(60)).Rows[0]; row.Reason != Spared || !row.RefusesClients {
		t.Errorf("the row is %+v", row)
	}
}
