package compare

import "testing"

func TestLatencyLimitAppliesOnlyToSyncdUnderVirtualClock(t *testing.T) {
	good := Latency{N: 100, P99: 49.9, Max: 80}
	for name, c := range map[string]struct {
		r    Result
		miss bool
	}{
		"all within":               {r: Result{Method: Tap, Clock: VirtualClock, Quiet: good, Busy: good}},
		"late beside a crowd":      {r: Result{Method: Tap, Clock: VirtualClock, Quiet: good, Busy: good, Heavy: Latency{N: 100, P99: 50.1}}, miss: true},
		"a window while quiet":     {r: Result{Method: BPF, Clock: VirtualClock, Busy: good}, miss: true},
		"a loss within the window": {r: Result{Method: BPF, Clock: VirtualClock, Heavy: good, HeavyAges: []AgeClass{{Lost: 1}, {}}}},
		"a loss beyond the window": {r: Result{Method: BPF, Clock: VirtualClock, HeavyAges: []AgeClass{{}, {Lost: 1}}}, miss: true},
		"one never came":           {r: Result{Method: Module, Clock: VirtualClock, Quiet: Latency{N: 100, Missing: 1}}, miss: true},
		"the machine's clock":      {r: Result{Method: Tap, Clock: RealClock, Quiet: Latency{N: 100, P99: 200}}},
		"the kernel's own threads": {r: Result{Method: KernelTuned, Clock: VirtualClock, Quiet: Latency{N: 15, P99: 2000}}},
	} {
		if err := c.r.CheckLatency(); (err != nil) != c.miss {
			t.Errorf("%s: %v", name, err)
		}
	}
}
