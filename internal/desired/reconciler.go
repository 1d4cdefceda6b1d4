package desired

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/task"
)

const (
	// compareInterval is how often an Object is compared when the kernel reports no change.
	compareInterval = time.Second
	// minPause is the least time between two comparisons of an Object, however much changes.
	minPause = 50 * time.Millisecond
	// pauseAfterRestore replaces minPause after a Restore that changed something or failed.
	// Another program may undo the change each time, and a Restore may be expensive.
	pauseAfterRestore = time.Second
)

// netlinkGroups are the netlink groups for links, traffic control, and addresses of both
// families. Routes and nftables are left out: other programs load hundreds of
// thousands of those at once.
const netlinkGroups = unix.RTMGRP_LINK | unix.RTMGRP_TC | unix.RTMGRP_IPV4_IFADDR | unix.RTMGRP_IPV6_IFADDR

// An AlarmingObject notices by itself that it differs. The Reconciler then compares it without
// a pause, so the Object must limit the rate of its alarms.
type AlarmingObject interface {
	Object
	Alarm() <-chan struct{}
}

// A Reconciler keeps Objects in their desired state. It is a task. No Object waits for
// another.
type Reconciler struct {
	objects []Object
	report  func(Object, Outcome)
	wake    []chan struct{}
	ready   chan struct{}
}

// NewReconciler returns a Reconciler. It calls report after a repair, and when the list of
// remaining differences changes. Calls for different Objects may be concurrent.
func NewReconciler(report func(Object, Outcome), objects ...Object) *Reconciler {
	r := &Reconciler{objects: objects, report: report, ready: make(chan struct{})}
	for range objects {
		r.wake = append(r.wake, make(chan struct{}, 1))
	}
	return r
}

// Ready is closed once the Reconciler has subscribed to the kernel's changes.
func (r *Reconciler) Ready() <-chan struct{} { return r.ready }

func (r *Reconciler) String() string { return "desired state" }

// Run reconciles the Objects until ctx ends.
func (r *Reconciler) Run(ctx context.Context) error {
	conn, err := netlink.Dial(unix.NETLINK_ROUTE, &netlink.Config{Groups: netlinkGroups})
	if err != nil {
		return fmt.Errorf("watch links and addresses: %w", err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.SetReadDeadline(time.Unix(1, 0)) })()
	tasks := make([]task.Task, 0, len(r.objects)+1)
	for i, obj := range r.objects {
		tasks = append(tasks, task.Func{Name: obj.String(), Do: func(ctx context.Context) error {
			r.maintain(ctx, obj, r.wake[i])
			return nil
		}})
	}
	listen := task.Func{Name: "changes", Do: func(ctx context.Context) error { return r.watchKernel(ctx, conn) }}
	close(r.ready)
	return task.Run(ctx, nil, append(tasks, listen)...)
}

// watchKernel triggers a comparison of all Objects whenever the kernel reports any change. An
// overrun of the socket counts as a change.
func (r *Reconciler) watchKernel(ctx context.Context, conn *netlink.Conn) error {
	for {
		_, err := conn.Receive()
		switch {
		case ctx.Err() != nil || errors.Is(err, os.ErrDeadlineExceeded):
			return nil
		case err != nil && !errors.Is(err, unix.ENOBUFS):
			return fmt.Errorf("watch links and addresses: %w", err)
		}
		for _, w := range r.wake {
			task.Wake(w)
		}
	}
}

// maintain reconciles one Object again and again until ctx ends.
func (r *Reconciler) maintain(ctx context.Context, obj Object, wake <-chan struct{}) {
	var broken []string
	var alarm <-chan struct{}
	if a, is := obj.(AlarmingObject); is {
		alarm = a.Alarm()
	}
	for ctx.Err() == nil {
		pause := minPause
		// After an error the last outcome stays in force.
		if outcome, err := Reconcile(obj); err == nil {
			if len(outcome.Restored) > 0 || !slices.Equal(outcome.Broken, broken) {
				r.report(obj, outcome)
			}
			if len(outcome.Restored) > 0 || outcome.Err != nil {
				pause = pauseAfterRestore
			}
			broken = outcome.Broken
		}
		awaitNextComparison(ctx, pause, wake, alarm)
	}
}

// awaitNextComparison returns at an alarm, at the next round, or at a change in the kernel.
// Only an alarm cuts the pause short.
func awaitNextComparison(ctx context.Context, pause time.Duration, change, alarm <-chan struct{}) {
	earliest := time.Now().Add(pause)
	due := time.NewTimer(max(pause, task.UntilRound(compareInterval)))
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
