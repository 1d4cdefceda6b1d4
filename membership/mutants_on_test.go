//go:build mutants

package membership

import "testing"

func inject(m mutant) injectedBugs { return injectedBugs(m) }

// wrongIn runs the world of that name and seed, or all worlds of slow machines. It
// returns the failure, or "".
func wrongIn(t *testing.T, name string, seed uint64, mut mutant) string {
	var w *world
	if s, ok := slowWorlds[name]; ok {
		var sum tallies
		for seed := range uint64(3 * slowSeeds) { // the fewer, the more chance excuses
			w = s.run(seed, mut)
			sum.add(w)
		}
		if _, wrong := s.judge(sum); wrong != nil {
			return wrong.Error()
		}
	} else if make, ok := rare[name]; ok {
		w = make(t, seed, mut)
	} else {
		w = simulate(seed, profiles[name], mut)
	}
	if len(w.bad) > 0 {
		return w.bad[0]
	}
	return ""
}

func TestMutantsAreCaught(t *testing.T) {
	if d := refusedFor(bugPromiseFromEcho); d >= LeaseWait(simLease) {
		t.Errorf("a voter that counts from the sending refuses for %v", d)
	}
	for _, m := range mistakes {
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			for seed := range uint64(60) {
				for _, name := range m.by {
					if _, slow := slowWorlds[name]; seed > 0 && slow {
						continue
					}
					wrong := wrongIn(t, name, seed, m.mut)
					if wrong == "" {
						continue
					}
					t.Logf("%s, seed %d: %s", name, seed, wrong)
					if wrong := wrongIn(t, name, seed, 0); wrong != "" {
						t.Errorf("without the mistake: %s", wrong)
					}
					return
				}
			}
			t.Error("no world shows this mistake")
		})
	}
}
