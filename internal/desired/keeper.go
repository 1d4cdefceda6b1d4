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
	// every is how often a Thing is compared when the kernel reports nothing.
	every = time.Second
	// apart is the least time between two looks at a Thing, however much changes.
	apart = 50 * time.Millisecond
	// rest is the same after a Restore that changed something or failed. Another
	// program may undo the change each time, and a Restore may be expensive.
	rest = time.Second
)

// groups are the netlink groups for links, traffic control, and addresses of both
// families. Routes and nftables are left out: other programs load hundreds of
// thousands of those at once.
const groups = unix.RTMGRP_LINK | unix.RTMGRP_TC | unix.RTMGRP_IPV4_IFADDR | unix.RTMGRP_IPV6_IFADDR

// An AlarmingObject Thing notices by itself that it differs. The Keeper then looks at it without
// a pause, so the Thing must limit the rate of its alarms.
type AlarmingObject interface {
	Object
	Alarm() <-chan struct{}
}

// A Reconciler maintains Things. It is a task. No Thing waits for another.
type Reconciler struct {
	things []Object
	report func(Object, Outcome)
	wake   []chan struct{}
	up     chan struct{}
}

// NewReconciler returns a Keeper. It calls report after a repair, and when the list of
// broken items changes. Calls for different Things may be concurrent.
func NewReconciler(report func(Object, Outcome), things ...Object) *Reconciler {
	k := &Reconciler{things: things, report: report, up: make(chan struct{})}
	for range things {
		k.wake = append(k.wake, make(chan struct{}, 1))
	}
	return k
}

// Ready is closed once the Keeper has subscribed to changes.
func (k *Reconciler) Ready() <-chan struct{} { return k.up }

func (k *Reconciler) String() string { return "desired state" }

// Run looks after the Things until ctx ends.
func (k *Reconciler) Run(ctx context.Context) error {
	conn, err := netlink.Dial(unix.NETLINK_ROUTE, &netlink.Config{Groups: groups})
	if err != nil {
		return fmt.Errorf("watch links and addresses: %w", err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.SetReadDeadline(time.Unix(1, 0)) })()
	tasks := make([]task.Task, 0, len(k.things)+1)
	for i, t := range k.things {
		tasks = append(tasks, task.Func{Name: t.String(), Do: func(ctx context.Context) error {
			k.keep(ctx, t, k.wake[i])
			return nil
		}})
	}
	listen := task.Func{Name: "changes", Do: func(ctx context.Context) error { return k.listen(ctx, conn) }}
	close(k.up)
	return task.Run(ctx, nil, append(tasks, listen)...)
}

// listen triggers a comparison of all Things whenever the kernel reports any change.
// An overrun counts as a change.
func (k *Reconciler) listen(ctx context.Context, conn *netlink.Conn) error {
	for {
		_, err := conn.Receive()
		switch {
		case ctx.Err() != nil || errors.Is(err, os.ErrDeadlineExceeded):
			return nil
		case err != nil && !errors.Is(err, unix.ENOBUFS):
			return fmt.Errorf("watch links and addresses: %w", err)
		}
		for _, w := range k.wake {
			task.Wake(w)
		}
	}
}

// keep looks after one Thing until ctx ends.
func (k *Reconciler) keep(ctx context.Context, t Object, wake <-chan struct{}) {
	var broken []string
	var alarm <-chan struct{}
	if a, is := t.(AlarmingObject); is {
		alarm = a.Alarm()
	}
	for ctx.Err() == nil {
		pause := apart
		if f, err := Reconcile(t); err == nil { // else the last finding stands
			if len(f.Restored) > 0 || !slices.Equal(f.Broken, broken) {
				k.report(t, f)
			}
			if len(f.Restored) > 0 || f.Err != nil {
				pause = rest
			}
			broken = f.Broken
		}
		await(ctx, pause, wake, alarm)
	}
}

// await returns when the next look is due: at an alarm, at the next round, or at a change.
// Only an alarm cuts the pause short.
func await(ctx context.Context, pause time.Duration, change, alarm <-chan struct{}) {
	earliest := time.Now().Add(pause)
	due := time.NewTimer(max(pause, task.UntilRound(every)))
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
