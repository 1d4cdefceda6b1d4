package main

import (
	"syscall"
	"testing"
	"time"
)

func TestStopDuringTheStartLeavesNoRoute(t *testing.T) {
	l := newRoutedLab(t, 1, "")
	d1 := l.nodes[0]
	for range 10 {
		d1.start()
		// The interfaces appear a few milliseconds before the first route.
		for deadline := time.Now().Add(pace.timeout); d1.addressesOn("saru-last") == "gone"; time.Sleep(time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatal("saru-last does not appear")
			}
		}
		d1.signal(syscall.SIGTERM)
		d1.wait()
		d1.awaitRoutes("gone", "gone")
	}
}
