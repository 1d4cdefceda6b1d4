package observer

import (
	"fmt"
	"math"
	"time"

	"saru/ipvs/usersync"
)

// SetWindow prepares the programs for a reader that gathers events under load. With a window
// above 0:
//
//   - Events no longer wake Run, which reads them only four times a second. Call Poll.
//   - The event that ends a TCP connection younger than the window has Record.Brief set.
//   - A closed TCP connection that reaches its deadline is not reported as expired.
//
// A window of 0 restores the default. Only the last point stays in force, because the entries
// of a busy time expire minutes later. Calls must not be concurrent.
func (l *Listener) SetWindow(window time.Duration) error {
	if time.Duration(l.window.Load()) == window {
		return nil
	}
	// Of two different windows, one is above 0.
	if err := l.observer.setWindow(window, 1); err != nil {
		return err
	}
	l.window.Store(int64(window))
	if window == 0 {
		// The kernel does not signal events while earlier ones are unread.
		l.interruptWait()
	}
	return nil
}

// setWindow sets the variable "window" of record.h.
func (o *Observer) setWindow(window time.Duration, wasOpen uint32) error {
	// Rounding down keeps a young connection within the window.
	value := [3]uint32{uint32(uint64(window) * o.kernelHZ / uint64(time.Second)), uint32(min(window, 1)), wasOpen}
	if err := o.bpf.Variables["window"].Set(value[:]); err != nil {
		return fmt.Errorf("set the window of the BPF programs: %w", err)
	}
	return nil
}

// Poll passes the queued events to h, without waiting for more. Any goroutine may call it, also
// after Run has returned. Calls of the handlers of Poll and Run never overlap for events.
func (l *Listener) Poll(h usersync.Handler) { l.drain(h, math.MaxInt) }

// PollUrgent is like Poll, but leaves most of a burst of expiries to Run.
func (l *Listener) PollUrgent(h usersync.Handler) { l.drain(h, maxExpiriesPerBatch) }
