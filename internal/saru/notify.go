package saru

import (
	"context"
	"net/http"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"saru/internal/saru/fault"
	"saru/internal/saru/remote"
	"saru/membership"
)

// runNotifyPrograms runs the operator's programs of the section [notify]. At shutdown the last
// programs run after the engine has stopped. So it feeds systemd's watchdog meanwhile, which
// would otherwise assume a hang.
func (rs *runningShare) runNotifyPrograms(ctx context.Context) error {
	running, finished := context.WithCancel(context.WithoutCancel(ctx))
	var g errgroup.Group
	g.Go(func() error {
		<-ctx.Done()
		return feedWatchdog(running, rs.log, running.Err)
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

// resourceQueryTimeout bounds one round of asking the other directors whether they run the
// resource scripts. Without it a call could hang on an engine that has stopped.
const resourceQueryTimeout = 3 * time.Second

// A notifyClusterAdapter implements notify.Cluster.
type notifyClusterAdapter struct {
	*runningShare
	// shutdownCtx ends when the share is to be given away, before the engine ends.
	shutdownCtx context.Context
}

func (c notifyClusterAdapter) SetResourcesRunning(running bool) { c.gossip.SetRunsResources(running) }

func (c notifyClusterAdapter) SetDegradedReason(why string) {
	c.engine.SetFault(c.shutdownCtx, fault.Fault{Source: fault.SourceResourceScripts, Effect: fault.EffectDegrade, Message: why})
}

// FindResourceClaimants returns the other directors that run or are starting the resource
// scripts, and those that did not answer. It asks each director that sends heartbeats, because
// gossip may be late. For a director that does not answer, such as one that is stopping, it
// relies on gossip.
func (c notifyClusterAdapter) FindResourceClaimants(ctx context.Context) (claimants, silent []string) {
	ctx, cancel := context.WithTimeout(ctx, resourceQueryTimeout)
	defer cancel()
	claimants = c.gossip.MembersRunningResources()
	snap, err := c.engine.Snapshot(ctx)
	if err != nil {
		return claimants, []string{c.startSettings.NodeName}
	}
	peers := c.gossip.Members()
	for _, m := range snap.Members[1:] {
		p, inGossip := peers[m.Name]
		// A version of saru that accepts no remote requests cannot run resource scripts
		// either.
		if !m.Heard || m.Role != "director" || m.State == membership.Left.String() || inGossip && !p.AcceptsRequests {
			continue
		}
		answer, err := c.askDirector(ctx, &remote.Request{From: c.startSettings.NodeName, To: m.Name, Method: http.MethodGet, Resource: "/resources"})
		if err != nil {
			silent = append(silent, m.Name)
			continue
		}
		claimants = slices.DeleteFunc(claimants, func(name string) bool { return name == m.Name })
		if string(answer) != "false" {
			claimants = append(claimants, m.Name)
		}
	}
	return claimants, silent
}
