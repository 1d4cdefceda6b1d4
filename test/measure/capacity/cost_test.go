package capacity

import (
	"errors"
	"math"
	"testing"
)

func checkFigures(t *testing.T, figures map[string][2]float64) {
	t.Helper()
	for name, v := range figures {
		if math.Abs(v[0]-v[1]) > 1e-6 {
			t.Errorf("%s is %g, want %g", name, v[0], v[1])
		}
	}
}

func TestOneDisturbedLoadDoesNotChangeControl(t *testing.T) {
	usual := Parts{Packets: 207.9, Kernel: 1.5}
	if got := medianCost([]Parts{{Packets: 207.8, Kernel: 14.6}, {Packets: 207.7, Kernel: 1.5}, usual}); got != usual {
		t.Errorf("%+v, want %+v", got, usual)
	}
}

// spend returns a usage in which the processor sleeps whenever nobody has it.
func spend(elapsed, others, interrupts float64, director Parts) usage {
	return usage{elapsed: elapsed, asleep: elapsed - others - interrupts - director.sum(), others: others, director: director}
}

func TestDirectorPaysForItsOwnWorkOnly(t *testing.T) {
	r := recording{
		connections: 1000, tables: 1,
		idle:   spend(2e6, 60_000, 2000, Parts{Saru: 30_000, Syncd: 10_000, Kernel: 8000}),
		active: spend(5e5, 215_000, 9500, Parts{Packets: 20_000, Saru: 10_000, Syncd: 10_500, Kernel: 2000}),
		expiry: spend(15e5, 90_000, 3500, Parts{Saru: 40_000, Syncd: 8500, Kernel: 7000}),
	}
	cost := r.cost()
	checkFigures(t, map[string][2]float64{
		"packets":                        {cost.Packets, 20},
		"syncd, with the expiry":         {cost.Syncd, 9},
		"workers, and the expiry timers": {cost.Kernel, 3},
		"the sum, without saru":          {cost.sum(), 32},
		// saru takes 2 % under load, syncd 0.5 %, and the workers of each of four directors 0.1 %.
		"the fixed share":  {r.fixedShare(4), 0.026},
		"the guest's time": {r.guestTime(), 200 + 9 + 20 + 2.5 + 8},
	})
}

func TestIdleTimeLeavesOutAGarbageCollection(t *testing.T) {
	second := func(syncd float64) usage { return spend(1e6, 0, 0, Parts{Syncd: syncd}) }
	idle := sumWithoutBusiest([]usage{second(4000), second(19_000), second(6000)})
	checkFigures(t, map[string][2]float64{"syncd's time in a second": {idle.perIdleSecond(1).Syncd, 5000}})
}

func TestMovedBucketsLostEventsAndAuditsSpoilALoad(t *testing.T) {
	before := state{3, syncdState{lostEvents: 1}}
	for after, want := range map[state][2]bool{
		{3, syncdState{lostEvents: 1, records: 9}}:     {false, false},
		{4, syncdState{lostEvents: 1}}:                 {true, false},
		{3, syncdState{lostEvents: 2, auditPasses: 1}}: {true, false},
		{3, syncdState{lostEvents: 1, auditPasses: 1}}: {true, true},
	} {
		err := checkUndisturbed(before, after)
		if got := [2]bool{err != nil, errors.Is(err, errAudited)}; got != want {
			t.Errorf("%+v: %v", after, err)
		}
	}
}
