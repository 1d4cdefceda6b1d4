package health

import (
	"fmt"
	"math"
	"testing"
	"time"
)

// A turnCounter counts how often a weight turns around by more than the dead band.
type turnCounter struct {
	extreme, direction float64
	turns              int
}

func (s *turnCounter) add(weight float64) {
	switch moved := weight - s.extreme; {
	case s.extreme == 0, moved*s.direction > 0:
		s.extreme = weight
	case math.Abs(moved) > weightDeadBand:
		if s.direction != 0 {
			s.turns++
		}
		s.extreme, s.direction = weight, moved
	}
}

// countRingingFarms counts the farms in which a weight turns twice after the demand doubled. One turn
// is an overshoot, and two are a cycle. slower stretches the connections' durations.
func countRingingFarms(farms uint64, slower float64, control controller) (n int) {
	for seed := range farms {
		f, swings, most := newFarm(seed), map[*Damper]*turnCounter{}, 0
		f.lag *= slower
		f.run(func(d *Damper, idle float64, now time.Time) float64 {
			weight := control(d, idle, now)
			if now.Before(at(600)) {
				swings[d] = new(turnCounter)
			}
			swings[d].add(weight)
			most = max(most, swings[d].turns)
			return weight
		})
		if most > 1 {
			n++
		}
	}
	return n
}

// TestWeightsFromLoadDoNotOscillate tests the steady state, and this test the way there.
func TestWeightsSettleWithoutOscillationAfterSuddenLoadChange(t *testing.T) {
	const farms = 100
	if countRingingFarms(10, 1, func(_ *Damper, idle float64, _ time.Time) float64 { return max(idle, minWeightPercent) }) == 0 {
		t.Fatal("the test does not notice undamped weights")
	}
	damped := func(d *Damper, idle float64, now time.Time) float64 {
		d.RecordAgentLine(fmt.Sprintf("%d%%", int(idle)), now)
		return float64(d.Load().Percent)
	}
	handedOver := func(d *Damper, idle float64, now time.Time) float64 {
		if now.Sub(at(0))%(2*time.Minute) == 0 {
			d.Resume(d.Load(), false, false, d.lastWeightStepAt)
		}
		return damped(d, idle, now)
	}
	for name, n := range map[string]int{
		"short connections":               countRingingFarms(farms, 1, damped),
		"connections of up to 10 minutes": countRingingFarms(farms, 10, damped),
		"changing directors":              countRingingFarms(farms, 1, handedOver),
	} {
		if n > 0 {
			t.Errorf("with %s, %d of %d farms ring", name, n, farms)
		}
	}
}
