package routed

import (
	"syscall"
	"testing"
	"time"

	"saru/internal/saru/verdict"
	"saru/test/lib/sarulab"
)

func TestStopDuringTheStartLeavesNoRoute(t *testing.T) {
	l := sarulab.NewRoutedNetwork(t, 1, "")
	d1 := l.Nodes[0]
	for range 10 {
		d1.Start()
		// The interfaces appear a few milliseconds before the first route.
		for deadline := time.Now().Add(sarulab.Pace.Timeout); d1.AddressesOn("saru-last") == "gone"; time.Sleep(time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatal("saru-last does not appear")
			}
		}
		d1.Signal(syscall.SIGTERM)
		d1.Wait()
		d1.AwaitRoutes("gone", "gone")
	}
}

// The router has a route only to d1, as if its import filter rejected that of d2.
func TestStopFailsWhileRouterHasNoOtherRoute(t *testing.T) {
	l := sarulab.NewRoutedNetwork(t, 2, "")
	d1, d2 := l.Nodes[0], l.Nodes[1]
	l.RouteTo(d1)
	l.StartReady()
	l.SendStream(1)
	d1.Signal(syscall.SIGTERM)
	if code := d1.Wait(); code != 1 || d1.CountLogText("no other director gets any") == 0 {
		t.Errorf("the stop ends with status %d, or its log does not name the missing route", code)
	}
	d2.AwaitHealth(verdict.NotServed, sarulab.DirectorsServe(0, 2))
	d2.AwaitRoutedProblem("import filter")
	l.RouteTo(d2)
	d2.AwaitHealth(verdict.Degraded, sarulab.DirectorsServe(1, 2))
}
