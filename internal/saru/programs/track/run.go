package track

import (
	"context"
	"fmt"
	"time"

	"saru/internal/saru/settings"
)

// killWait is how long a stopping tracker waits for the end of its check. A process or a read
// that hangs in the kernel cannot be ended.
const killWait = time.Second

// A check looks at a tracker's subject once. It should return soon after ctx ends.
type check func(ctx context.Context) result

// A checker holds what the checks of all trackers share.
type checker struct {
	processes processLister
	sandbox   func() sandbox
}

func (c *checker) newCheck(t *settings.Tracker) check {
	switch t.Kind {
	case settings.TrackCommand:
		return func(ctx context.Context) result { return checkCommand(ctx, t, c.sandbox()) }
	case settings.TrackProcess:
		return (&processCheck{config: t, lister: &c.processes}).check
	case settings.TrackFile:
		return func(ctx context.Context) result {
			r := checkFile(ctx, t.Subject, c.sandbox())
			// A number that raises the priority is no failure.
			r.passed = r.passed || r.number*t.Weight > 0
			return r
		}
	case settings.TrackConnect:
		return func(ctx context.Context) result { return checkConnect(ctx, t) }
	}
	return newInterfaceCheck(t.Subject)
}

// repeatCheck runs a check at once and then at each interval, and reports the results until ctx
// ends. A check that takes longer than the interval delays the next one.
func repeatCheck(ctx context.Context, t *settings.Tracker, check check, report func(result)) {
	ticker := time.NewTicker(t.Interval)
	defer ticker.Stop()
	// overdue gets the result of a check that has timed out, and is nil if there is none.
	var overdue <-chan result
	defer func() {
		if overdue != nil {
			select {
			case <-overdue:
			case <-time.After(killWait):
			}
		}
	}()
	failures := 0
	for {
		var r result
		beganAt := time.Now()
		r, overdue = checkOnce(ctx, t, check, overdue)
		if ctx.Err() != nil {
			return
		}
		r.beganAt = beganAt
		r.passed = r.passed != t.Invert
		if t.IsPrimary && r.isInconclusive {
			// With invert, a check that hangs would otherwise make a primary of any director.
			r.passed = false
		}
		report(r)
		failures++
		if r.passed {
			failures = 0
		}
		if t.RetryInterval > 0 {
			ticker.Reset(choosePause(t, failures))
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
	}
}

// choosePause returns the time until the next check, after so many failures in a row.
func choosePause(t *settings.Tracker, failures int) time.Duration {
	if failures > 0 && failures < t.Fall {
		return t.RetryInterval
	}
	return t.Interval
}

// checkOnce runs a check within the tracker's timeout. It first waits for the end of an overdue
// check, so that checks do not pile up.
func checkOnce(ctx context.Context, t *settings.Tracker, check check, overdue <-chan result) (r result, stillOverdue <-chan result) {
	ctx, cancel := context.WithTimeout(ctx, t.Timeout)
	defer cancel()
	timedOut := result{detail: fmt.Sprintf("the check timed out after %v", t.Timeout), remedy: "repair what it tracks, or raise its timeout", isInconclusive: true}
	if overdue != nil {
		select {
		case <-overdue:
		case <-ctx.Done():
			return timedOut, overdue
		}
	}
	done := make(chan result, 1)
	go func() { done <- check(ctx) }()
	select {
	case r := <-done:
		if ctx.Err() != nil {
			return timedOut, nil
		}
		return r, nil
	case <-ctx.Done():
		return timedOut, done
	}
}
