package probe

import (
	"testing"
	"time"
)

// Waiting longer for each answer must not let a view go stale before it has a verdict.
func TestSilenceIsFoundWithAnyPatience(t *testing.T) {
	field := Field{Services: 1, Served: true, Directors: []Director{
		{Name: "d1", Reports: true}, {Name: "d2", Reports: true, Open: true, Settled: true},
	}}
	for lease, want := range map[time.Duration]time.Duration{
		300 * time.Millisecond: AnswerWithin, 2 * time.Second: time.Second, 10 * time.Second: 2 * time.Second,
	} {
		if got := Patience(lease); got != want {
			t.Errorf("lease %v: patience %v, want %v", lease, got, want)
		}
		w := NewWatcher("d1", 1)
		for now := step; w.Report(now).Views["d2"] != Silent; now += step {
			if now > untriedFor {
				t.Fatalf("lease %v: no verdict within a trial", lease)
			}
			for _, a := range w.Next(now, field) {
				now += Patience(lease)
				w.Done(now, a, Silence)
			}
		}
	}
}
