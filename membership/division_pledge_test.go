package membership

import "testing"

// A voter refuses what would leave two directors without a common division (R5).
func TestVoterKeepsADivisionInCommon(t *testing.T) {
	const old, next = 1, 2
	voter := calm(t, 2, faults{}).nodes[0].core
	voter.voter.divisionPromises = nil
	for _, c := range []struct {
		what   string
		from   NodeID
		shape  uint64
		step   Step
		fits   bool
		answer Consent
	}{
		{"1 has the old division", 1, old, StepSettled, true, NoAnswer},
		{"3 comes with the next one", 3, next, StepSettled, false, NoAnswer},
		{"2 asks too early", 2, old, StepAsksNext, true, Objects},
		{"1 has both", 1, old, StepBoth, true, NoAnswer},
		{"2 asks again", 2, old, StepAsksNext, true, Consents},
		{"1 asks to go back", 1, old, StepAsksBack, true, Objects},
		{"3 comes with the old one", 3, old, StepSettled, false, NoAnswer},
	} {
		var hb Heartbeat
		hb.From, hb.Lease, hb.Shape, hb.Change = c.from, simLease, c.shape, Change{Next: next, Step: c.step}
		if fits, answer := voter.promiseDivisions(&hb, true); fits != c.fits || answer != c.answer {
			t.Errorf("%s: got %v and %v, want %v and %v", c.what, fits, answer, c.fits, c.answer)
		}
	}
}
