package routed

import (
	"syscall"
	"testing"
	"time"

	"saru/internal/saru/api"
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

// The clients pause during the stop, so only the past hints at the missing route.
func TestDirectorThatNeverGotPacketsIsNotSaidToServeAlone(t *testing.T) {
	l := sarulab.NewRoutedNetwork(t, 2, "")
	d1, d2 := l.Nodes[0], l.Nodes[1]
	l.RouteTo(d1)
	l.StartReady()
	d1.AcceptConnections()
	d2.AcceptConnections()
	l.Must(l.ConnectTo(sarulab.RoutedVIP))
	d2.AwaitStatus("d1 reports its client", func(st *api.Status) bool { return st.Members[1].Route != nil && st.Members[1].Route.Clients > 0 })
	time.Sleep(time.Second)
	d1.Signal(syscall.SIGTERM)
	if code := d1.Wait(); code != 0 {
		t.Errorf("the stop ends with status %d", code)
	}
	d2.AwaitHealth(verdict.Degraded, sarulab.DirectorsServe(0, 2))
	d2.AwaitRoutedProblem("import filter")
	l.RouteTo(d2)
	l.Must(l.ConnectTo(sarulab.RoutedVIP))
	d2.AwaitHealth(verdict.Degraded, sarulab.DirectorsServe(1, 2))
}
