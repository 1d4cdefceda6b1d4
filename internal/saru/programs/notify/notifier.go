package notify

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"saru/internal/base/task"
	"saru/internal/daemon/eventlog"
	"saru/internal/daemon/program"
	"saru/internal/saru/fault"
	"saru/internal/saru/lease/transport"
	"saru/internal/saru/settings"
	"saru/membership"
)

const (
	// maxQueuedChanges bounds the changes that wait for notify.run. The oldest are dropped.
	maxQueuedChanges = 64

	// reopenGracePeriod is how long the role stays unchanged while the share is closed for a
	// moment, which should not restart the resources. That happens after a firewall's reload, and to
	// change how packets map to buckets if a peer runs version 0.1.0.
	reopenGracePeriod = 5 * time.Second
	// oldRolePollInterval is how often a Notifier asks KeepsOldRole while that is true.
	oldRolePollInterval = 50 * time.Millisecond
	// minConflictSettleTime is how long a conflict takes to end, unless the lease is longer.
	minConflictSettleTime = time.Second
)

// A Cluster lets a Notifier coordinate the resource scripts with the other directors.
type Cluster interface {
	// SetResourceClaim tells the other directors whether this one runs the resources, or is about
	// to start them. A stopping share waits until the claim has ended.
	SetResourceClaim(on bool)
	// SetResourcesRunning gossips whether this director runs the resources.
	SetResourcesRunning(running bool)
	// FindResourceClaimants returns the other directors that run or are starting the
	// resources. silent lists the directors that are alive, but have not answered
	// this director's claim.
	FindResourceClaimants(ctx context.Context) (claimants, silent []string)
	// SetFault records a fault of this director, or clears it if f has no message.
	SetFault(f fault.Fault)
	// Stopping returns a channel that is closed when the share begins to stop.
	Stopping() <-chan struct{}
}

// Director has what a Notifier asks of this director.
type Director struct {
	// CurrentSettings returns the settings with the addresses that are in force.
	CurrentSettings func() *settings.Share
	// AwaitTrackers waits until each tracker has a result or the share stops. It reports whether a
	// fault forbids the director to serve.
	AwaitTrackers func() (mustStayClosed bool)
	// SumWeights returns what the trackers now add to the priority.
	SumWeights func() int
	// RoleDelay returns how long a new role must wait, because it may yet be undone.
	RoleDelay func() time.Duration
	// KeepsOldRole reports whether the role that keepalived gave this machine still holds. The role
	// BACKUP at the start would demote it.
	KeepsOldRole func() bool
}

// A Notifier runs the programs of one share.
type Notifier struct {
	director Director
	log      *slog.Logger
	events   *eventlog.Log
	// startSettings has the settings as they were at the start.
	startSettings *settings.Share
	cluster       Cluster
	runCommand    func(program.Command, context.Context) (program.Result, error)

	// These are the queues of the three workers, which run notify.run, keepalived's scripts
	// and the resource scripts.
	changeProgramQueue, roleScriptQueue, resourceQueue chan statusChange
	reloadSignal                                       chan struct{}
	// rivalSignal gets a value when another director may have run notify.master, or when a reload
	// has changed how this one does.
	rivalSignal chan struct{}
	// conflictSignal gets a value when another director has surely had the role MASTER since this one took it.
	conflictSignal chan struct{}

	// latestSettings has the settings of the last reload.
	latestSettings  atomic.Pointer[settings.Share]
	claimsResources atomic.Bool

	// startingWorkers counts the workers that may be starting a server: see IsStarting.
	startingWorkers atomic.Int32

	mu                sync.Mutex
	runCountByOutcome map[string]uint64
	// errorByConfigKey has the last error for each key of [notify] whose program failed.
	errorByConfigKey map[string]string
}

// New returns a Notifier. It is idle while the share has no programs.
func New(log *slog.Logger, events *eventlog.Log, s *settings.Share, c Cluster, d Director) *Notifier {
	n := &Notifier{
		log: log, events: events, startSettings: s, cluster: c, director: d, runCommand: program.Command.Run,
		changeProgramQueue: make(chan statusChange, maxQueuedChanges), roleScriptQueue: make(chan statusChange, 1), resourceQueue: make(chan statusChange, 1), reloadSignal: make(chan struct{}, 1),
		rivalSignal: make(chan struct{}, 1), conflictSignal: make(chan struct{}, 1),
		runCountByOutcome: map[string]uint64{outcomeSucceeded: 0, outcomeFailed: 0, outcomeDropped: 0}, errorByConfigKey: map[string]string{},
	}
	n.latestSettings.Store(s)
	// The resources count as claimed until their status is known.
	n.claimsResources.Store(len(s.Notify.ResourceScripts) > 0)
	return n
}

// Reload takes [notify] and the weight from s. It forgets the faults of programs that have
// changed, and gives a resource that did not start another chance. It waits for no program. A nil
// Notifier ignores it.
func (n *Notifier) Reload(s *settings.Share) {
	if n == nil {
		return
	}
	old := &n.latestSettings.Swap(s).Notify
	if key := roleMaster.configKey(); old.Repeat != s.Notify.Repeat || !slices.Equal(old.ProgramByKey[key], s.Notify.ProgramByKey[key]) {
		defer task.Wake(n.rivalSignal)
	}
	for key, args := range old.ProgramByKey {
		if !slices.Equal(args, s.Notify.ProgramByKey[key]) {
			n.setFault(key, nil)
		}
	}
	task.Wake(n.reloadSignal)
}

func (n *Notifier) config() *settings.Notify { return &n.latestSettings.Load().Notify }

// Run runs the operator's programs for each event of the share until ctx ends. Then it stops
// the resources and runs the scripts for the role STOP, or for FAULT if the share will start
// again. The calls of notify.run that are still queued get one notify.timeout in total.
func (n *Notifier) Run(ctx context.Context) {
	uncanceled := context.WithoutCancel(ctx)
	backlog, abandon := context.WithCancel(uncanceled)
	defer abandon()
	var workers sync.WaitGroup
	workers.Go(func() { n.runChangeProgram(backlog) })
	workers.Go(func() { n.runRoleScripts(uncanceled) })
	workers.Go(func() { n.manageResources(uncanceled) })
	workers.Go(func() { n.watchOwnership(ctx) })
	n.followEvents(ctx)
	close(n.changeProgramQueue)
	close(n.roleScriptQueue)
	close(n.resourceQueue)
	defer time.AfterFunc(n.config().Timeout, abandon).Stop()
	workers.Wait()
}

// followEvents turns the share's events into work for the workers, until ctx ends.
func (n *Notifier) followEvents(ctx context.Context) {
	var (
		t = statusTracker{
			nodeStatus:   nodeStatus{node: n.startSettings.NodeName, state: membership.Joining.String()},
			followsRoute: n.startSettings.HasRoutes() && !n.startSettings.ElectsOwner(),
		}
		// latest is the last change that altered the role.
		latest = statusChange{nodeStatus: t.nodeStatus, affectedMember: t.node, reason: "saru starts"}
		sent   vrrpRole
		hold   <-chan time.Time
		// holdCause is the kind of the event that began the hold.
		holdCause string
		// settled fires when a conflict is over. Its loser must not run notify.master again.
		settled <-chan time.Time
		seq     uint64
	)
	for ended := false; !ended; {
		ended = ctx.Err() != nil
		// This comes first, so that the events include the one that has ended the old role.
		keepsOldRole := n.director.KeepsOldRole()
		events, more := n.events.EventsAfter(seq, eventlog.MaxEvents)
		for _, e := range events {
			c := t.applyEvent(&e)
			n.queueStatusChange(c)
			if c.eventName == "member_up" {
				// That director may have been cut off rather than dead, and have taken the role.
				task.Wake(n.rivalSignal)
			}
			if showsSecondMaster(&e) {
				settled = time.After(max(n.startSettings.Lease, minConflictSettleTime))
			}
			seq = e.Seq
			if c.role() != latest.role() {
				latest = c
				settled = nil
			}
			switch {
			case e.Kind == eventlog.KindDivisionChange || e.Kind == eventlog.KindPacketFilter && hold == nil:
				holdCause = e.Kind
				if hold == nil {
					hold = time.After(reopenGracePeriod)
				}
			case e.Kind == membership.Opened.String(), holdCause == eventlog.KindPacketFilter && t.mayLoseBucketsBy(&e):
				hold = nil
			}
		}
		var delayed <-chan time.Time
		if delay := n.director.RoleDelay(); delay > 0 {
			delayed = time.After(delay)
		} else if keepsOldRole {
			delayed = time.After(oldRolePollInterval)
		} else if hold == nil && latest.role() != sent {
			sent = latest.role()
			n.queueRoleChange(latest)
		}
		select {
		case <-more:
		case <-delayed:
		case <-settled:
			task.Wake(n.conflictSignal)
		case <-hold:
			hold = nil
		case <-ctx.Done():
		}
	}
	last := t.changeAtExit()
	if cause := context.Cause(ctx); transport.NeedsRestart(cause) && !n.isStopping() {
		// The share will serve again, but a script for STOP may end the server for good.
		last.state = membership.Fenced.String()
		last.isAtFault = true
		last.reason = cause.Error()
	}
	n.queueStatusChange(last)
	n.queueRoleChange(last)
}

func (n *Notifier) queueStatusChange(c statusChange) {
	if c.eventName != "" && n.config().ProgramByKey["run"] != nil && pushOrDropOldest(n.changeProgramQueue, c) {
		n.countOutcome(outcomeDropped)
	}
}

func (n *Notifier) queueRoleChange(c statusChange) {
	c.eventName = "role"
	pushOrDropOldest(n.roleScriptQueue, c)
	pushOrDropOldest(n.resourceQueue, c)
}

// pushOrDropOldest appends c to a queue that has only one sender. A full queue loses its
// oldest change.
func pushOrDropOldest[T any](queue chan T, c T) (lost bool) {
	if len(queue) == cap(queue) {
		select {
		case _, lost = <-queue:
		default:
		}
	}
	queue <- c
	return lost
}

// runChangeProgram calls notify.run for each change. Once ctx has ended it only counts them as
// dropped.
func (n *Notifier) runChangeProgram(ctx context.Context) {
	for c := range n.changeProgramQueue {
		if ctx.Err() != nil {
			n.countOutcome(outcomeDropped)
			continue
		}
		n.runConfiguredProgram(ctx, "run", c)
	}
}
