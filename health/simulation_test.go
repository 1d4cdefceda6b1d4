package health

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// A farm is a closed loop: the weights divide the demand, the load follows with the
// lag of the open connections, and each server reports its idle time with some noise.
type farm struct {
	// capacity has each server's part of the whole, and sums to 1. The configured weights are
	// equal.
	capacity []float64
	demand   float64
	lag      float64 // seconds
	interval int     // seconds between reports
	noise    *rand.Rand
}

func newFarm(seed uint64) *farm {
	r := rand.New(rand.NewPCG(seed, 0))
	f := &farm{demand: 0.3 + 0.55*r.Float64(), lag: 1 + 59*r.Float64(), interval: 1 + r.IntN(10), noise: r}
	for range 2 + r.IntN(15) {
		f.capacity = append(f.capacity, 1+2*r.Float64())
	}
	total := sum(f.capacity)
	for i := range f.capacity {
		f.capacity[i] /= total
	}
	return f
}

func sum(all []float64) (total float64) {
	for _, x := range all {
		total += x
	}
	return total
}

// A controller returns a server's weight in percent after a report.
type controller func(d *Damper, idle float64, now time.Time) float64

// run simulates an hour, in which the demand doubles after ten minutes. For the last
// half hour it returns the most that a weight moved back against its own trend, and
// the highest utilization.
func (f *farm) run(control controller) (backtrack, busiest float64) {
	n := len(f.capacity)
	dampers, weights := make([]Damper, n), slices.Repeat([]float64{100}, n)
	busy, rose, fell := make([]float64, n), make([]float64, n), make([]float64, n)
	for second := range 3600 {
		perWeight := f.demand / sum(weights)
		if second < 600 {
			perWeight /= 2
		}
		for i, old := range weights {
			busy[i] += (perWeight*old/f.capacity[i] - busy[i]) / f.lag
			// All servers report at once, which is the worst case.
			if second%f.interval == 0 {
				idle := max(100*(1-busy[i])+4*f.noise.Float64()-2, 1)
				weights[i] = control(&dampers[i], idle, at(second))
			}
			if second >= 1800 {
				rose[i] += max(weights[i]-old, 0)
				fell[i] += max(old-weights[i], 0)
				backtrack, busiest = max(backtrack, min(rose[i], fell[i])), max(busiest, busy[i])
			}
		}
	}
	return backtrack, busiest
}

func TestWeightsFromLoadDoNotOscillate(t *testing.T) {
	const farms = 200
	simulate := func(name string, control controller) (oscillating, overloaded int) {
		var worst float64
		for seed := range uint64(farms) {
			backtrack, busiest := newFarm(seed).run(control)
			if worst = max(worst, backtrack); backtrack > weightDeadBand {
				oscillating++
			}
			if busiest > 1 {
				overloaded++
			}
		}
		t.Logf("%-12s of %d farms %3d oscillate, %3d overload a server; worst backtrack %.0f points", name, farms, oscillating, overloaded, worst)
		return oscillating, overloaded
	}
	_, fixed := simulate("fixed", func(*Damper, float64, time.Time) float64 { return 100 })
	undamped, _ := simulate("undamped", func(d *Damper, idle float64, _ time.Time) float64 {
		// Noise alone must not count as oscillation.
		if math.Abs(idle-d.weightPercent) >= weightDeadBand {
			d.weightPercent = idle
		}
		return max(d.weightPercent, minWeightPercent)
	})
	if fixed == 0 || undamped == 0 {
		t.Fatal("the farms are too easy: they need no weights from load, or no damping")
	}
	oscillating, overloaded := simulate("damped", func(d *Damper, idle float64, now time.Time) float64 {
		d.RecordAgentLine(fmt.Sprintf("%d%%", int(idle)), now)
		return float64(d.Load().Percent)
	})
	if oscillating > 0 || overloaded > fixed/10 {
		t.Errorf("with damping %d farms oscillate and %d overload a server", oscillating, overloaded)
	}
}
