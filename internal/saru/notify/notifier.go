package notify

import (
	"context"
	"log/slog"
	"slices"
	"strconv"
	"strings"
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
	// maxQueuedChanges bounds the changes that wait for notify.run. The oldest are dropped.
	maxQueuedChanges = 64

	// redivideGrace is how long the role stays unchanged while the share is closed to change
	// its division, as beside a node of the first release. Such a change should not restart
	// the resources.
	redivideGrace = 5 * time.Second
)

// A Cluster is a Notifier's view of the directors.
type Cluster interface {
	// SetResources gossips whether this director runs the resources.
	SetResources(running bool)
	// Claimants asks the other directors for Notifier.Claims. The silent directors are alive,
	// but did not answer.
	Claimants(ctx context.Context) (claimants, silent []string)
	// SetBroken degrades this director. An empty reason ends that.
	SetBroken(why string)
}

// A Notifier runs the programs of one share.
type Notifier struct {
	log    *slog.Logger
	events *eventlog.Log
	// share has the settings as they were at the start.
	share   *settings.Share
	cluster Cluster
	execute func(program.Command, context.Context) (program.Result, error)

	// changes, roles and resources are the queues of the three workers.
	changes, roles, resources chan change
	reloads                   chan struct{}

	// reloaded has the settings of the last reload.
	reloaded atomic.Pointer[settings.Share]
	claims   atomic.Bool

	mu       sync.Mutex
	outcomes map[string]uint64
	// faults has the last error for each key of [notify] whose program failed.
	faults map[string]string
}

// New returns a Notifier. It is idle while the share has no programs.
func New(log *slog.Logger, events *eventlog.Log, s *settings.Share, c Cluster) *Notifier {
	n := &Notifier{
		log: log, events: events, share: s, cluster: c, execute: program.Command.Run,
		changes: make(chan change, maxQueuedChanges), roles: make(chan change, 1), resources: make(chan change, 1), reloads: make(chan struct{}, 1),
		outcomes: map[string]uint64{outcomeSucceeded: 0, outcomeFailed: 0, outcomeDropped: 0}, faults: map[string]string{},
	}
	n.reloaded.Store(s)
	// The resources count as claimed until their status is known.
	n.claims.Store(len(s.Notify.Resources) > 0)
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

// Run follows the event log until ctx ends. Then it stops the resources and runs the last
// scripts. Changes that still wait for notify.run share one timeout.
func (n *Notifier) Run(ctx context.Context) {
	uncanceled := context.WithoutCancel(ctx)
	backlog, abandon := context.WithCancel(uncanceled)
	defer abandon()
	var workers sync.WaitGroup
	workers.Go(func() { n.reportChanges(backlog) })
	workers.Go(func() { n.reportRoles(uncanceled) })
	workers.Go(func() { n.manageResources(uncanceled) })
	n.followEvents(ctx)
	close(n.changes)
	close(n.roles)
	close(n.resources)
	defer time.AfterFunc(n.config().Timeout, abandon).Stop()
	workers.Wait()
}

// followEvents turns the share's events into work for the workers, until ctx ends.
func (n *Notifier) followEvents(ctx context.Context) {
	var (
		t = tracker{nodeStatus: nodeStatus{node: n.share.Node, state: membership.Joining.String()}}
		// latest is the last change that altered the role.
		latest = change{nodeStatus: t.nodeStatus, member: t.node, reason: "saru starts"}
		sent   role
		hold   <-chan time.Time
		seq    uint64
	)
	for ended := false; !ended; {
		ended = ctx.Err() != nil
		events, more := n.events.EventsAfter(seq, eventlog.MaxEvents)
		for _, e := range events {
			c := t.apply(&e)
			n.sendChange(c)
			if seq = e.Seq; c.role() != latest.role() {
				latest = c
			}
			if e.Kind == eventlog.KindDivisionChange && hold == nil {
				hold = time.After(redivideGrace)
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
	n.sendChange(t.finalChange())
	n.sendRole(t.finalChange())
}

func (n *Notifier) sendChange(c change) {
	if c.event != "" && n.config().Programs["run"] != nil && pushOrDropOldest(n.changes, c) {
		n.countOutcome(outcomeDropped)
	}
}

func (n *Notifier) sendRole(c change) {
	c.event = "role"
	pushOrDropOldest(n.roles, c)
	pushOrDropOldest(n.resources, c)
}

// pushOrDropOldest appends c to a queue that has only one sender. A full queue loses its
// oldest change.
func pushOrDropOldest(queue chan change, c change) (lost bool) {
	if len(queue) == cap(queue) {
		select {
		case _, lost = <-queue:
		default:
		}
	}
	queue <- c
	return lost
}

// reportChanges calls notify.run for each change. Once ctx has ended it only counts them as
// dropped.
func (n *Notifier) reportChanges(ctx context.Context) {
	for c := range n.changes {
		if ctx.Err() != nil {
			n.countOutcome(outcomeDropped)
			continue
		}
		n.runConfigured(ctx, "run", c)
	}
}

// reportRoles calls the script of each new role, then the general one. Its arguments are
// those of notify_script_exec in keepalived's vrrp_notify.c.
func (n *Notifier) reportRoles(ctx context.Context) {
	var reported role
	for c := range n.roles {
		if c.role() == reported {
			continue
		}
		// The old role is over, so the fault of its script no longer matters.
		n.setFault(reported.key(), nil)
		reported = c.role()
		n.runConfigured(ctx, reported.key(), c)
		s := n.reloaded.Load()
		kind, priority := "INSTANCE", s.Weight
		if s.Notify.Group {
			kind, priority = "GROUP", 0
		}
		n.runConfigured(ctx, "keepalived", c, kind, s.Notify.Instance, string(reported), strconv.Itoa(priority))
	}
}

// key returns the key of [notify] that names the role's script.
func (r role) key() string { return strings.ToLower(string(r)) }
