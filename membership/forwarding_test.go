package membership

import "testing"

func TestDirectorThatGetsNothingForwardedHasBucketsOnlyAsTheMaster(t *testing.T) {
	const bothCutOff = "unforwarded d1 d0+d2, unforwarded d2 d0, "
	for name, steps := range map[string]string{
		"the master's own flag": "unforwarded d0 d0+d1+d2",
		"recovery":              bothCutOff + "forwarded d2 d0+d2, forwarded d1 d0+d1+d2",
		"death":                 bothCutOff + "kill d0 d1",
		"drain":                 bothCutOff + "drain d0 d1",
		"unfit master":          bothCutOff + "degrade d0 d1",
		"all degraded":          bothCutOff + "degrade d1 d0, degrade d2 d0, degrade d0 d0",
		"master with outage":    bothCutOff + "degrade d1 d0, degrade d2 d0, unforwarded d0 d0, outage d0 d1",
		"master with tracker":   bothCutOff + "fail2 d1 d0, degrade d2 d0, unforwarded d0 d0, fail d0 d2",
	} {
		t.Run(name, func(t *testing.T) {
			w := settledWorld(t, 3, faults{moves: true})
			// The restarts order the directors by seniority.
			w.runFitnessSteps(t, "kill d1 d0+d2, start d1 d0+d1+d2, kill d2 d0+d1, start d2 d0+d1+d2, "+steps)
		})
	}
}
