//go:build mutants

package membership

import "testing"

func inject(m mutant) injectedBugs { return injectedBugs(m) }

// findFailure runs the world of that name and seed. For slow machines it runs many seeds. It
// returns the first failure, or "".
func findFailure(t *testing.T, name string, seed uint64, mut mutant) string {
	var w *world
	if s, ok := slowWorlds[name]; ok {
		var sum slowMeasures
		// Fewer worlds would widen the tolerance.
		for seed := range uint64(3 * slowSeeds) {
			w = s.run(seed, mut)
			sum.add(w)
		}
		if _, wrong := s.evaluate(sum); wrong != nil {
			return wrong.Error()
		}
	} else if scenario, ok := rareScenarios[name]; ok {
		w = scenario(t, seed, mut)
	} else {
		w = simulate(seed, profiles[name], mut)
	}
	if len(w.failures) > 0 {
		return w.failures[0]
	}
	return ""
}

func TestMutantsAreCaught(t *testing.T) {
	if d := measurePromise(bugPromiseCountsFromEcho); d >= LeaseWait(simLease) {
		t.Errorf("a voter that counts from the sending refuses for %v", d)
	}
	for _, m := range mutantCases {
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			for seed := range uint64(60) {
				for _, name := range m.caughtBy {
					if _, slow := slowWorlds[name]; seed > 0 && slow {
						continue
					}
					wrong := findFailure(t, name, seed, m.mutant)
					if wrong == "" {
						continue
					}
					t.Logf("%s, seed %d: %s", name, seed, wrong)
					if wrong := findFailure(t, name, seed, 0); wrong != "" {
						t.Errorf("without the mutant: %s", wrong)
					}
					return
				}
			}
			t.Error("no world catches this mutant")
		})
	}
}
