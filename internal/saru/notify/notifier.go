package notify

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"saru/internal/eventlog"
	"saru/internal/program"
	"saru/internal/saru/settings"
	"saru/internal/task"
	"saru/membership"
)

const (
	// maxWaiting bounds the changes that wait for notify.run. The oldest are dropped.
	maxWaiting = 64

	// redivideWithin is how long the role stays while the share is closed for another
	// division, as beside a node of the first release. That should not restart the resources.
	redivideWithin = 5 * time.Second
)

// A Cluster is a Notifier's view of the directors.
type Cluster interface {
	// SetResources gossips whether this director runs the resources.
	SetResources(running bool)
	// Claimants asks the other directors for Notifier.Claims. The silent ones live, but
	// did not answer.
	Claimants(ctx context.Context) (claimants, silent []string)
	// SetBroken degrades this director. An empty reason ends that.
	SetBroken(why string)
}

// A Notifier runs the programs of one share.
type Notifier struct {
	log     *slog.Logger
	events  *eventlog.Log
	share   *settings.Share // as at the start
	cluster Cluster
	execute func(program.Command, context.Context) (program.Result, error)

	changes, roles, resources chan change // to the workers
	reloads                   chan struct{}

	reloaded atomic.Pointer[settings.Share]
	claims   atomic.Bool

	mu       sync.Mutex
	outcomes map[string]uint64
	faults   map[string]string // by key of [notify]
}

// New returns a Notifier. It is idle while the share has no programs.
func New(log *slog.Logger, events *eventlog.Log, s *settings.Share, c Cluster) *Notifier {
	n := &Notifier{
		log: log, events: events, share: s, cluster: c, execute: program.Command.Run,
		changes: make(chan change, maxWaiting), roles: make(chan change, 1), resources: make(chan change, 1), reloads: make(chan struct{}, 1),
		outcomes: map[string]uint64{succeeded: 0, failed: 0, dropped: 0}, faults: map[string]string{},
	}
	n.reloaded.Store(s)
	n.claims.Store(len(s.Notify.Resources) > 0) // until their status is known
	return n
}

// Reload takes [notify] and the weight from s. It forgets the faults of programs that have
// changed, and gives a resource that did not start another chance. It never blocks. A nil
// Notifier ignores it.
func (n *Notifier) Reload(s *settings.Share) {
	if n == nil {
		return
	}
	for key, args := range n.reloaded.Swap(s).Notify.Programs {
		if !slices.Equal(args, s.Notify.Programs[key]) {
			n.setFault(key, nil)
		}
	}
	task.Wake(n.reloads)
}

func (n *Notifier) config() *settings.Notify { return &n.reloaded.Load().Notify }

// Run follows the journal until ctx ends. Then it stops the resources and runs the last
// scripts. Changes that still wait for notify.run share one timeout.
func (n *Notifier) Run(ctx context.Context) {
	lasting := context.WithoutCancel(ctx)
	backlog, abandon := context.WithCancel(lasting)
	defer abandon()
	var workers sync.WaitGroup
	workers.Go(func() { n.reportChanges(backlog) })
	workers.Go(func() { n.reportRoles(lasting) })
	workers.Go(func() { n.manageResources(lasting) })
	n.follow(ctx)
	close(n.changes)
	close(n.roles)
	close(n.resources)
	defer time.AfterFunc(n.config().Timeout, abandon).Stop()
	workers.Wait()
}

func (n *Notifier) follow(ctx context.Context) {
	var (
		t      = tracker{standing: standing{node: n.share.Node, state: membership.Joining.String()}}
		latest = change{standing: t.standing, member: t.node, reason: "saru starts"} // of the role
		sent   role
		hold   <-chan time.Time
		seq    uint64
	)
	for ended := false; !ended; {
		ended = ctx.Err() != nil
		events, more := n.events.After(seq, eventlog.Capacity)
		for _, e := range events {
			c := t.apply(&e)
			n.sendChange(c)
			if seq = e.Seq; c.role() != latest.role() {
				latest = c
			}
			if e.Kind == eventlog.Redivide && hold == nil {
				hold = time.After(redivideWithin)
			} else if e.Kind == membership.Opened.String() {
				hold = nil
			}
		}
		if hold == nil && latest.role() != sent {
			sent = latest.role()
			n.sendRole(latest)
		}
		select {
		case <-more:
		case <-hold:
			hold = nil
		case <-ctx.Done():
		}
	}
	n.sendChange(t.end())
	n.sendRole(t.end())
}

func (n *Notifier) sendChange(c change) {
	if c.event != "" && n.config().Programs["run"] != nil && push(n.changes, c) {
		n.count(dropped)
	}
}

func (n *Notifier) sendRole(c change) {
	c.event = "role"
	push(n.roles, c)
	push(n.resources, c)
}

// push appends c to a queue that has one sender. A full queue loses its oldest change.
func push(queue chan change, c change) (lost bool) {
	if len(queue) == cap(queue) {
		select {
		case _, lost = <-queue:
		default:
		}
	}
	queue <- c
	return lost
}

func (n *Notifier) reportChanges(ctx context.Context) {
	for c := range n.changes {
		if ctx.Err() != nil {
			n.count(dropped)
			continue
		}
		n.call(ctx, "run", c)
	}
}
