package capacity

import (
	"math"
	"strings"
	"testing"
)

// Two directors idle at 2 % and get 1,000 connections within half a second.
func recordedResult() Result {
	idle := Parts{Saru: 30_000, Syncd: 10_000}
	r := Result{Cluster: Cluster{Routed, 2}, Plain: map[Kind]Parts{Short: {Packets: 59, Expiry: 1}}, ForeignPerPacket: 1}
	rec := recording{
		connections: 1000, span: 500_000,
		idle: usage{elapsed: 2e6, idle: 1.92e6, directors: []Parts{idle, idle}},
		active: usage{elapsed: 1e6, idle: 1e6 - 300_000 - 35_000 - 52_000 - 4000, harness: 300_000, directors: []Parts{
			{Packets: 10_000, Saru: 15_000, Syncd: 10_000}, {Packets: 20_000, Saru: 14_000, Syncd: 18_000},
		}},
		steady: steadyState{usage{elapsed: 250_000, idle: 250_000 - 150_000 - 9000 - 17_000 - 2000, harness: 150_000, directors: []Parts{
			{Packets: 5000, Saru: 2000, Syncd: 2000}, {Packets: 10_000, Saru: 1750, Syncd: 5250},
		}}, 500},
		expiry: usage{elapsed: 1e6, idle: 1e6 - 20_000 - 22_000 - 2000, directors: []Parts{
			{Saru: 15_000, Syncd: 5000}, {Saru: 16_000, Syncd: 6000},
		}},
	}
	r.noteIdle(rec.idle)
	cell := Cell{Kind: Short, Rate: 2000, AtSaturation: true, Busy: 0.9}
	cell.fill(rec, []int{3000, 3000}, []state{{records: 7}, {}}, []state{{records: 507}, {records: 1000}})
	r.Cells = []Cell{cell}
	return r
}

func TestCapacityComparesThePlainDirectorWithTheBusiest(t *testing.T) {
	r := recordedResult()
	r.Evaluate()
	c := r.Cells[0]
	for name, v := range map[string][2]float64{
		"busiest": {float64(c.Figures.Busiest), 1},
		// 20 for packets, 8 in syncd, 10 for idling, and for the expiry 1 in syncd and 1 in timers.
		"time":         {c.Figures.Time, 40},
		"expiry":       {c.Directors[1].Expiry, 2},
		"capacity":     {c.Figures.Capacity, 1.5},
		"idle":         {c.Figures.Idle, 10},
		"foreign":      {c.Figures.Foreign, 3},
		"net":          {c.Figures.NetCapacity, 60 * 0.98 / 27},
		"syncds":       {c.AllSyncds, 15.5},
		"from quiet":   {c.Directors[1].FromQuiet, 45},
		"unattributed": {c.Unattributed, 4},
		"records":      {c.Records, 1.5},
	} {
		if math.Abs(v[0]-v[1]) > 1e-6 {
			t.Errorf("%s is %g, want %g", name, v[0], v[1])
		}
	}
}

func TestFailedAndOverloadedCellsShowNoCapacity(t *testing.T) {
	for want, spoil := range map[string]func(*Cell){
		"1.50":                         func(*Cell) {},
		"beyond saturation":            func(c *Cell) { c.Busy = 1 },
		"at 2000 a second: lost a lot": func(c *Cell) { c.Error = "lost a lot" },
	} {
		r := recordedResult()
		spoil(&r.Cells[0])
		r.Evaluate()
		if text := Report([]Result{r}); !strings.Contains(text, want) || strings.Contains(text, "1.50") != (want == "1.50") {
			t.Errorf("want %q, and no other capacity:\n%s", want, text)
		}
	}
}

func TestMovedBucketsAndLostEventsFailALoad(t *testing.T) {
	before := []state{{epoch: 3, lostEvents: 1}}
	for after, passes := range map[state]bool{{epoch: 3, lostEvents: 1, records: 9}: true, {epoch: 4, lostEvents: 1}: false, {epoch: 3, lostEvents: 2}: false} {
		if err := checkUndisturbed(before, []state{after}); (err == nil) != passes {
			t.Errorf("%+v: %v", after, err)
		}
	}
}

func TestSearchFindsSaturationFromBelowAndAbove(t *testing.T) {
	const idle = 0.2
	// Batches make a connection cheaper at a high rate.
	busyAt := func(rate int) float64 { return min(1, idle+math.Pow(float64(rate)/6000, 0.7)) }
	for _, rate := range []int{100, 3000, 9000} {
		for range maxTrials {
			rate = adjustRate(rate, busyAt(rate), idle)
		}
		if busy := busyAt(rate); busy < minBusy || busy > maxBusy {
			t.Errorf("ended at %d a second, %.2f busy", rate, busy)
		}
	}
}
