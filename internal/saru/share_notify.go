package saru

import (
	"context"
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"saru/internal/base/task"
	"saru/internal/saru/fault"
	"saru/membership"
)

// runNotifyPrograms runs the operator's programs of the section [notify]. At shutdown the
// resources stop while the engine still runs, and the last scripts run after it has stopped. So it
// feeds systemd's watchdog meanwhile, which would otherwise assume a hang.
func (rs *runningShare) runNotifyPrograms(ctx context.Context) error {
	running, finished := context.WithCancel(context.WithoutCancel(ctx))
	var g errgroup.Group
	g.Go(func() error {
		<-ctx.Done()
		return feedWatchdog(running, rs.log, running.Err)
	})
	g.Go(func() error {
		rs.extendStopTimeout(running)
		return nil
	})
	// The engine moves all threads to the real-time class as it starts. A fork in that
	// moment could inherit the class.
	select {
	case <-rs.engine.Ready():
	case <-ctx.Done():
	}
	rs.notifier.Run(ctx)
	finished()
	return g.Wait()
}

// extendStopTimeout keeps systemd from killing a stopping saru while its resources still run
// (sd_notify(3)), until ctx ends. The next director would start them too early.
func (rs *runningShare) extendStopTimeout(ctx context.Context) {
	const interval, extension = 5 * time.Second, 30 * time.Second
	for os.Getenv("NOTIFY_SOCKET") != "" && task.Pause(ctx, interval) {
		if rs.engine.IsShuttingDown() && rs.notifier.ClaimsResources() {
			notifySystemd(rs.log, fmt.Sprint("EXTEND_TIMEOUT_USEC=", extension.Microseconds()))
		}
	}
}

// resourceQueryTimeout bounds one round of asking the other directors whether they run the
// resource scripts. Without it a call could hang on an engine that has stopped.
const resourceQueryTimeout = 3 * time.Second

// A notifyClusterAdapter implements notify.Cluster.
type notifyClusterAdapter struct {
	*runningShare
	// shutdownCtx ends when the share is to be given away, before the engine ends.
	shutdownCtx context.Context
}

func (c notifyClusterAdapter) Stopping() <-chan struct{} { return c.shutdownCtx.Done() }

func (c notifyClusterAdapter) SetResourceClaim(on bool) {
	c.engine.SetResourceClaim(c.share.runningCtx, on)
}

func (c notifyClusterAdapter) SetResourcesRunning(running bool) { c.gossip.SetRunsResources(running) }

func (c notifyClusterAdapter) SetFault(f fault.Fault) { c.engine.SetFault(c.share.runningCtx, f) }

// FindResourceClaimants returns the other directors that run or are starting the resource
// scripts, and those that have not answered. A director's heartbeats decide. Those of version 0.2.0
// have no claim, so such a director is asked. Gossip speaks for one that does not answer, and for
// one that is not heard: it may have closed its share after a failure, and still be stopping them.
func (c notifyClusterAdapter) FindResourceClaimants(ctx context.Context) (claimants, silent []string) {
	ctx, cancel := context.WithTimeout(ctx, resourceQueryTimeout)
	defer cancel()
	claimants = c.gossip.MembersRunningResources()
	snap, err := c.engine.Snapshot(ctx)
	if err != nil {
		return claimants, []string{c.live.Start.NodeName}
	}
	for _, m := range snap.Members[1:] {
		if !m.Heard || m.Role != "director" {
			continue
		}
		claim := m.Resources
		if claim == membership.ClaimUnknown {
			claim = c.askForResourceClaim(ctx, m.Name)
		}
		if claim == membership.ClaimUndecided {
			silent = append(silent, m.Name)
			continue
		}
		claimants = slices.DeleteFunc(claimants, func(name string) bool { return name == m.Name })
		if claim == membership.ClaimHeld {
			claimants = append(claimants, m.Name)
		}
	}
	return claimants, silent
}

// askForResourceClaim asks a director whose heartbeats do not show its claim.
func (c notifyClusterAdapter) askForResourceClaim(ctx context.Context, name string) membership.ResourceClaim {
	// Version 0.1.0 accepts no requests, and cannot run resource scripts either.
	if p, inGossip := c.gossip.Members()[name]; inGossip && !p.AcceptsRequests {
		return membership.ClaimNone
	}
	switch answer, err := c.directors.Get(ctx, name, "/resources"); {
	case err != nil:
		return membership.ClaimUndecided
	case string(answer) == "false":
		return membership.ClaimNone
	}
	return membership.ClaimHeld
}
