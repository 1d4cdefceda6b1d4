package core

import (
	"strings"
	"testing"
	"time"

	"saru/health"
)

func TestNewServerDoesNotEndFailOpen(t *testing.T) {
	file, next := farm(1, 2), farm(1, 3)
	file.Services[0].FailOpen, next.Services[0].FailOpen = true, true
	forEachClusterSize(t, file, []int{1, 3}, func(w *world) {
		for i := range 3 {
			w.dead[server(0, i)] = true
		}
		w.run(20 * second)
		w.expectWeights(0, "[1 1]")
		for _, d := range w.directors {
			d.config = next
		}
		w.deliverInput(w.directors[0], func(now time.Time) { w.directors[0].PrepareReload(IdentifyConfig(next), now) })
		for range 1000 {
			if w.run(10 * time.Millisecond); !strings.Contains(w.directors[0].weights(), "1") {
				w.Fatal("no server has a weight")
			}
		}
		w.expectWeights(0, "[1 1 1]")
	})
}

func TestSlowStartBeginsAfterADrain(t *testing.T) {
	file := farm(1, 2)
	file.Services[0].SlowStart = 30 * second
	forEachClusterSize(t, file, []int{1, 3}, func(w *world) {
		one := health.Selector{Server: server(0, 0)}
		w.run(time.Minute)
		w.giveOrder(w.directors[0], (*Core).Drain, one)
		w.run(time.Minute)
		w.giveOrder(w.directors[0], (*Core).EnableServers, one)
		w.run(second)
		w.expectWeights(0, "[10 100]")
		w.expectWeights(30*second, "[100 100]")
	})
}
