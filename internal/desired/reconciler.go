package desired

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"saru/internal/base/task"
)

const (
	// compareInterval is how often an Object is compared whose changes the kernel may not report.
	compareInterval = time.Second
	// minComparisonPause is the least time between two comparisons of an Object, however much changes.
	minComparisonPause = 50 * time.Millisecond
	// pauseAfterRestore is the least time until the next comparison, after a Restore that
	// changed something or failed. It is long because another program may undo the change each
	// time, and a Restore may be expensive.
	pauseAfterRestore = time.Second
)

// A ReportedObject is an Object of which the kernel may report every change. The Reconciler then
// does not poll it while it is intact.
type ReportedObject interface {
	Object
	// AreChangesReported reports whether the Object consists only of things that
	// [Reconciler.Subscribe] names.
	AreChangesReported() bool
}

// A SelfWatchingObject is an Object that notices by itself when the kernel's state differs,
// and signals that on the channel from Alarm. The Reconciler then compares it at once, so the
// Object must limit the rate of its signals.
type SelfWatchingObject interface {
	Object
	Alarm() <-chan struct{}
}

// A Reconciler keeps Objects in their desired state. It is a task.Task. Each Object has a
// goroutine of its own, so a slow one delays no other.
type Reconciler struct {
	// pauseMu is held for reading while an Object is compared or restored.
	pauseMu sync.RWMutex
	// changedAt is when the last change was noted. It is nil until the Reconciler listens.
	changedAt atomic.Pointer[time.Time]

	objects       []Object
	reportOutcome func(Object, Outcome)
	wakeChannels  []chan struct{}
	ready         chan struct{}
}

// NewReconciler returns a Reconciler. It calls report after a repair, and when the list of
// remaining differences changes. Calls for different Objects may be concurrent.
func NewReconciler(report func(Object, Outcome), objects ...Object) *Reconciler {
	r := &Reconciler{objects: objects, reportOutcome: report, ready: make(chan struct{})}
	for range objects {
		r.wakeChannels = append(r.wakeChannels, make(chan struct{}, 1))
	}
	return r
}

// Ready is closed once the Reconciler has subscribed to the kernel's changes.
func (r *Reconciler) Ready() <-chan struct{} { return r.ready }

func (r *Reconciler) String() string { return "desired state" }

// Run reconciles the Objects until ctx ends.
func (r *Reconciler) Run(ctx context.Context) error {
	conn, err := listenForChanges()
	if err != nil {
		return fmt.Errorf("watch the network's changes: %w", err)
	}
	defer conn.Close()
	r.changedAt.Store(new(time.Now()))
	defer context.AfterFunc(ctx, func() { conn.SetReadDeadline(time.Unix(1, 0)) })()
	tasks := make([]task.Task, 0, len(r.objects)+1)
	for i, obj := range r.objects {
		tasks = append(tasks, task.Func{Name: obj.String(), Do: func(ctx context.Context) error {
			r.keepReconciling(ctx, obj, r.wakeChannels[i])
			return nil
		}})
	}
	listen := task.Func{Name: "changes", Do: func(ctx context.Context) error { return r.followChanges(ctx, conn) }}
	close(r.ready)
	return task.Run(ctx, nil, append(tasks, listen)...)
}

// WhilePaused calls change while no Object is being compared or restored. An Object whose wanted
// state changes in the middle of a comparison would seem to have been changed by another program.
func (r *Reconciler) WhilePaused(change func() error) error {
	r.pauseMu.Lock()
	defer r.pauseMu.Unlock()
	defer r.NoteChange()
	return change()
}

// keepReconciling reconciles one Object again and again until ctx ends.
func (r *Reconciler) keepReconciling(ctx context.Context, obj Object, wake <-chan struct{}) {
	var broken []string
	var alarm <-chan struct{}
	if a, is := obj.(SelfWatchingObject); is {
		alarm = a.Alarm()
	}
	for ctx.Err() == nil {
		pause, comparedAt := minComparisonPause, time.Now()
		// If the kernel cannot be read, nothing is reported, and the last outcome stays in
		// force.
		r.pauseMu.RLock()
		outcome, err := Reconcile(obj)
		r.pauseMu.RUnlock()
		if err == nil {
			if len(outcome.RepairedDifferences) > 0 || !slices.Equal(outcome.RemainingDifferences, broken) {
				r.reportOutcome(obj, outcome)
			}
			if len(outcome.RepairedDifferences) > 0 || outcome.Err != nil {
				pause = pauseAfterRestore
			}
			broken = outcome.RemainingDifferences
		}
		interval := compareInterval
		if reported, is := obj.(ReportedObject); is && reported.AreChangesReported() && err == nil && len(broken) == 0 && !r.IsOutdated(comparedAt) {
			interval = maxReadingAge
		}
		awaitNextComparison(ctx, pause, interval, wake, alarm)
	}
}

// awaitNextComparison waits until an Object should be compared again: when it signals an
// alarm, when the kernel reports a change, or at the next multiple of interval. It
// waits at least for pause, except after an alarm.
func awaitNextComparison(ctx context.Context, pause, interval time.Duration, change, alarm <-chan struct{}) {
	earliest := time.Now().Add(pause)
	due := time.NewTimer(max(pause, task.UntilNextPeriod(interval)))
	defer due.Stop()
	for {
		select {
		case <-change:
			due.Reset(time.Until(earliest))
			change = nil
			continue
		case <-due.C:
		case <-alarm:
		case <-ctx.Done():
		}
		return
	}
}
