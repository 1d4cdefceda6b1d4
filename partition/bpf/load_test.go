package bpf

import (
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"saru/test/need"
)

// A real-time thread in the verifier would keep its processor from the heartbeats.
func TestProgramsLoadOutsideRealTimeClass(t *testing.T) {
	needBPF(t)
	need.RealTimeClass(t)
	// The thread stays locked, so that it ends with the test.
	runtime.LockOSThread()
	if err := unix.SchedSetAttr(0, &unix.SchedAttr{Policy: unix.SCHED_RR, Priority: 1}, 0); err != nil {
		t.Fatal(err)
	}
	loader, wasOrdinary := unix.Gettid(), make(chan struct{})
	go func() {
		for ; t.Context().Err() == nil; time.Sleep(time.Millisecond) {
			if attr, err := unix.SchedGetAttr(loader, 0); err == nil && attr.Policy == unix.SCHED_NORMAL {
				close(wasOrdinary)
				return
			}
		}
	}()
	for range 100 {
		began := time.Now()
		must(t, Probe(Options{WithoutPerfmon: true}))
		select {
		case <-wasOrdinary:
			t.Logf("a load took %v", time.Since(began))
			return
		case <-time.After(10 * time.Millisecond):
		}
	}
	t.Error("the thread stayed in the real-time class during all loads")
}
