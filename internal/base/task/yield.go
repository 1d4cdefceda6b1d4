package task

import (
	"runtime"
	"time"
)

// Yield lets the other goroutines run if there is only one processor. Each of them would otherwise
// wait until Go preempts the caller, which takes 10 ms. runtime.Gosched would not serve those that
// wait for the network, because Go polls it only when nothing can run (runtime/proc.go, findRunnable).
func Yield() {
	if runtime.GOMAXPROCS(0) == 1 {
		time.Sleep(time.Millisecond)
	}
}

// A Yielder calls Yield every few milliseconds of a long loop. The zero value is ready.
type Yielder struct {
	steps   uint
	yieldAt time.Time
}

// Step must be called in each turn of the loop.
func (y *Yielder) Step() {
	const stepsPerClockReading = 128
	const workTime = 3 * time.Millisecond
	y.steps++
	if y.steps%stepsPerClockReading != 0 || time.Now().Before(y.yieldAt) {
		return
	}
	if !y.yieldAt.IsZero() {
		Yield()
	}
	y.yieldAt = time.Now().Add(workTime)
}
