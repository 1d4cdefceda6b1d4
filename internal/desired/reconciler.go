package desired

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/base/task"
)

const (
	// compareInterval is how often an Object is compared when the kernel reports no change.
	compareInterval = time.Second
	// minComparisonPause is the least time between two comparisons of an Object, however much changes.
	minComparisonPause = 50 * time.Millisecond
	// pauseAfterRestore is the least time until the next comparison, after a Restore that
	// changed something or failed. It is long because another program may undo the change each
	// time, and a Restore may be expensive.
	pauseAfterRestore = time.Second
)

// watchedNetlinkGroups are the netlink groups for links, traffic control, and addresses of both
// families. Routes and nftables are left out: other programs load hundreds of
// thousands of those at once.
const watchedNetlinkGroups = unix.RTMGRP_LINK | unix.RTMGRP_TC | unix.RTMGRP_IPV4_IFADDR | unix.RTMGRP_IPV6_IFADDR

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

// Subscribe returns a channel that gets a value when the kernel reports a change of links or
// addresses. It must be called before Run.
func (r *Reconciler) Subscribe() <-chan struct{} {
	changes := make(chan struct{}, 1)
	r.wakeChannels = append(r.wakeChannels, changes)
	return changes
}

// Ready is closed once the Reconciler has subscribed to the kernel's changes.
func (r *Reconciler) Ready() <-chan struct{} { return r.ready }

func (r *Reconciler) String() string { return "desired state" }

// Run reconciles the Objects until ctx ends.
func (r *Reconciler) Run(ctx context.Context) error {
	conn, err := netlink.Dial(unix.NETLINK_ROUTE, &netlink.Config{Groups: watchedNetlinkGroups})
	if err != nil {
		return fmt.Errorf("watch links and addresses: %w", err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.SetReadDeadline(time.Unix(1, 0)) })()
	tasks := make([]task.Task, 0, len(r.objects)+1)
	for i, obj := range r.objects {
		tasks = append(tasks, task.Func{Name: obj.String(), Do: func(ctx context.Context) error {
			r.keepReconciling(ctx, obj, r.wakeChannels[i])
			return nil
		}})
	}
	listen := task.Func{Name: "changes", Do: func(ctx context.Context) error { return r.watchKernelChanges(ctx, conn) }}
	close(r.ready)
	return task.Run(ctx, nil, append(tasks, listen)...)
}

// watchKernelChanges triggers a comparison of all Objects whenever the kernel reports any change. An
// overrun of the socket counts as a change.
func (r *Reconciler) watchKernelChanges(ctx context.Context, conn *netlink.Conn) error {
	for {
		_, err := conn.Receive()
		switch {
		case ctx.Err() != nil || errors.Is(err, os.ErrDeadlineExceeded):
			return nil
		case err != nil && !errors.Is(err, unix.ENOBUFS):
			return fmt.Errorf("watch links and addresses: %w", err)
		}
		for _, w := range r.wakeChannels {
			task.Wake(w)
		}
	}
}

// WhilePaused calls change while no Object is being compared or restored. An Object whose wanted
// state changes in the middle of a comparison would seem to have been changed by another program.
func (r *Reconciler) WhilePaused(change func() error) error {
	r.pauseMu.Lock()
	defer r.pauseMu.Unlock()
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
		pause := minComparisonPause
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
		awaitNextComparison(ctx, pause, wake, alarm)
	}
}

// awaitNextComparison waits until an Object should be compared again: when it signals an
// alarm, when the kernel reports a change, or at the next multiple of compareInterval. It
// waits at least for pause, except after an alarm.
func awaitNextComparison(ctx context.Context, pause time.Duration, change, alarm <-chan struct{}) {
	earliest := time.Now().Add(pause)
	due := time.NewTimer(max(pause, task.UntilNextPeriod(compareInterval)))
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
