package handshake

import (
	"slices"
	"testing"
)

func TestClientsAreToldFromStrangers(t *testing.T) {
	type traffic func(round int) []Sample
	both := func(a, b traffic) traffic { return func(i int) []Sample { return slices.Concat(a(i), b(i)) } }
	nobody := func(int) []Sample { return nil }
	public := func(i int) []Sample { return strangers(i, 2, Completed) }
	regulars := func(i int) []Sample { return calls(i%10, 2, Completed) }
	pool := func(i int) []Sample { return calls(i%10, 10, Advancing) }
	monitor := func(i int) []Sample { return callEvery(2, i, 1, Completed) }
	regularsFail := func(i int) []Sample { return calls(i%10, 2, Waiting) }
	newOnesFail := func(i int) []Sample { return repeatSYNs(strangers(i+100, 5, Waiting)) }
	oneIsBanned := func(int) []Sample { return repeatSYNs(calls(1, 1, Waiting)) }
	halfOpenCheck := func(int) []Sample { return calls(99, 1, Waiting) }
	named, all := []Offer{Offered}, []Offer{Offered, MaybeOffered, Unlisted}
	for name, c := range map[string]struct {
		offers              []Offer
		before, after       traffic
		warns, failsClients bool
	}{
		"public site fails":              {all, public, newOnesFail, true, true},
		"only its monitor is answered":   {all, public, both(newOnesFail, monitor), true, true},
		"regulars fail":                  {all, regulars, regularsFail, true, true},
		"pool cannot reconnect":          {named, pool, regularsFail, true, true},
		"nobody is answered any more":    {named, regulars, newOnesFail, true, true},
		"nobody was ever answered":       {named, nobody, newOnesFail, true, true},
		"busy proxy fails":               {all, regulars, func(int) []Sample { return calls(1, 10, Waiting) }, true, true},
		"many strangers beside regulars": {named, regulars, both(regulars, newOnesFail), true, false},
		"many strangers beside pool":     {named, pool, both(pool, newOnesFail), true, false},
		"few strangers beside monitor":   {all, monitor, both(monitor, knock), false, false},
		"ban on a quiet night":           {all, regulars, oneIsBanned, false, false},
		"half-open check at night":       {all, public, halfOpenCheck, false, false},
		"half-open check and monitor":    {all, monitor, both(monitor, halfOpenCheck), false, false},
		"half-open check from the start": {all, nobody, halfOpenCheck, false, false},
		"monitor's port is retired":      {[]Offer{Unlisted}, monitor, oneIsBanned, false, false},
	} {
		for _, offer := range c.offers {
			s := newScene(offer)
			for i := range 30 {
				s.play(c.before(i))
			}
			for i := range 60 {
				f := s.play(c.after(i))
				isDue := !c.warns || i >= 6
				if isDue && f.Fault().IsActive() != c.warns {
					t.Errorf("%s, offer %d: after %d s %v fail", name, offer, i+1, f.Failing)
					break
				}
				if isDue && f.Summary.FailsClients != c.failsClients {
					t.Errorf("%s, offer %d: after %d s the summary is %+v", name, offer, i+1, f.Summary)
					break
				}
			}
		}
	}
}

func TestRecentClientsAreCounted(t *testing.T) {
	s := newScene(Offered)
	expect := func(want int, begun ...[]Sample) {
		t.Helper()
		if got := s.play(begun...).Summary.CountByAddr[web.Addr()]; got != want {
			t.Errorf("got %d clients, want %d", got, want)
		}
	}
	expect(2, calls(1, 5, Completed), calls(2, 1, Advancing), calls(3, 1, Waiting), calls(4, 1, Aborted))
	expect(2, moveToPort(443, calls(1, 1, Completed)))
	expect(maxClientsOfService, strangers(0, 2*maxClientsOfService, Completed))
	s.now = s.now.Add(recentClientTime)
	expect(0)
}
