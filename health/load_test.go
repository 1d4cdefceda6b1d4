package health

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

func TestAgentCheckRepliesSetServerLoad(t *testing.T) {
	for lines, want := range map[string]Load{
		"down#disk is up":        {Down: true},
		"FAIL|100%":              {Down: true, Percent: 100},
		"stopped|up,maxconn:30":  {MaxConn: 30},
		"maint|up":               {Drain: true},
		"drain|ready\r\ndown":    {},
		"0%|ready":               {Drain: true},
		"0%|250%":                {Percent: 100},
		"NaN% -5% inf% maxconn:": {},
	} {
		var d Damper
		for line := range strings.SplitSeq(lines, "|") {
			d.RecordAgentLine(line, at(0))
		}
		if got := d.Load(); got != want {
			t.Errorf("%q gives %+v, want %+v", lines, got, want)
		}
	}
}

func TestDampedWeightConvergesToASteadyReport(t *testing.T) {
	var agent, exit, summary Damper
	second := 0
	for _, percent := range []int{75, 20, 1, 100} {
		for range 1800 {
			second++
			agent.RecordAgentLine(fmt.Sprintf("%d%%", percent), at(second))
			exit.RecordExitStatus(2*percent+2, 200, at(second))
			summary.RecordSummary(fmt.Sprintf("10.0.0.1 cpu %d%%\n7", 100-percent), at(second))
		}
		want := Load{Percent: uint32(max(percent, 10))}
		if agent.Load() != want || exit.Load() != want || summary.Load() != want {
			t.Errorf("%d %% gives %+v, %+v and %+v", percent, agent.Load(), exit.Load(), summary.Load())
		}
	}
}

func TestDampedWeightChangesInSmallAndRareSteps(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 0))
	var d Damper
	old, changed, wanted := 100, -10, 1
	for second := range 100_000 {
		if r.IntN(200) == 0 {
			wanted = 1 + r.IntN(200)
		}
		d.recordRequestedWeight(float64(wanted), at(second))
		if now := int(d.Load().Percent); now != old {
			if second-changed < 10 || max(now-old, old-now) > 10 {
				t.Fatalf("from %d to %d %% after %d s", old, now, second-changed)
			}
			old, changed = now, second
		}
	}
}

func FuzzLoadReports(f *testing.F) {
	f.Add("up 75%,maxconn:3 #x")
	f.Add("1e308% nan")
	f.Fuzz(func(t *testing.T, line string) {
		var d Damper
		for i := range 20 {
			d.RecordAgentLine(line, at(20*i))
			d.RecordSummary(line, at(20*i+10))
			if w := d.weightPercent; w != 0 && !(w >= 10 && w <= 100) {
				t.Fatalf("weight %v", w)
			}
		}
	})
}
