package rawsys

import (
	"io"
	"runtime"
	"runtime/pprof"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestDeadlineIsPostponed(t *testing.T) {
	const after = 20 * time.Millisecond
	var d Deadline
	d.Wait()
	first := time.Now()
	d.Set(after)
	woke := make(chan time.Time)
	go func() { d.Wait(); woke <- time.Now() }()
	// This scans the sleeping goroutine's stack.
	runtime.GC()
	d.Set(3 * after)
	want := 3 * after
	// The test was too slow to postpone the deadline.
	if time.Since(first) >= after {
		want = after
	}
	if got := (<-woke).Sub(first); got < want {
		t.Errorf("woke after %v, want %v or more", got, want)
	}
}

// Wait relies on the runtime's internals. A sleeper must survive signals, collections and
// stack dumps, and must not return early.
func TestDeadlineWaitSurvivesSignalsAndGC(t *testing.T) {
	const after = 50 * time.Millisecond
	var d Deadline
	start := time.Now()
	d.Set(after)
	thread, slept := make(chan int), make(chan time.Duration, 1)
	go func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		thread <- unix.Gettid()
		d.Wait()
		slept <- time.Since(start)
	}()
	for tid := <-thread; len(slept) == 0; runtime.GC() {
		if err := unix.Tgkill(unix.Getpid(), tid, unix.SIGURG); err != nil {
			t.Fatal(err)
		}
		if err := pprof.Lookup("goroutine").WriteTo(io.Discard, 2); err != nil {
			t.Fatal(err)
		}
	}
	if got := <-slept; got < after {
		t.Errorf("woke after %v, want %v or more", got, after)
	}
}
