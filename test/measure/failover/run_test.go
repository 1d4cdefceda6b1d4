package failover

import (
	"strings"
	"testing"
	"time"
)

func TestQuantilesAreComputedAndPrinted(t *testing.T) {
	r := &Result{System: "x"}
	if r.Quantile(0.5) != 0 {
		t.Error("a quantile of nothing")
	}
	for i := range 30 {
		r.Took = append(r.Took, time.Duration(i+1)*time.Millisecond)
	}
	for q, want := range map[float64]time.Duration{0: 1, 0.5: 15, 0.9: 27, 0.99: 30, 1: 30} {
		if got := r.Quantile(q); got != want*time.Millisecond {
			t.Errorf("quantile %v: %v, want %v ms", q, got, want)
		}
	}
	var b strings.Builder
	Print(&b, []*Result{r})
	if !strings.Contains(b.String(), "x                               30       1.0      15.0      30.0      30.0      0") {
		t.Errorf("printed %s", b.String())
	}
}

func TestBusyRunFailsOnFaultsOrTooFewProbes(t *testing.T) {
	for run, passes := range map[counters]bool{
		{answered: 115}: true, {}: false, {answered: 60}: false,
		{answered: 115, probeFaults: 1}: false, {answered: 115, fences: 1}: false,
	} {
		if err := run.check(time.Minute); (err == nil) != passes {
			t.Errorf("%v: %v", run, err)
		}
	}
}

func TestLeasesAreReadFromALog(t *testing.T) {
	const log = `time=2026-01-01T00:00:00.000Z level=INFO msg=start node=d2 share=10.9.0.100 lease=300ms
time=2026-01-01T00:00:05.000Z level=INFO msg="the lease is 60ms, was 300ms" kind=lease
time=2026-01-01T00:00:12.000Z level=INFO msg="the lease is 90ms, was 60ms" kind=lease
`
	got, from := leaseTimes{}, time.Date(2026, 1, 1, 0, 0, 4, 0, time.UTC)
	err := got.addFromLog(log, from, from.Add(10*time.Second))
	if want := "lease 60ms for 70.0 %, 90ms for 20.0 %, 300ms for 10.0 %"; err != nil || got.String() != want {
		t.Errorf("%v (%v), want %s", got, err, want)
	}
}
