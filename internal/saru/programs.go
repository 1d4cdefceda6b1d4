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

// runPrograms runs the programs of [notify]. The last ones outlive the engine, and
// systemd's watchdog must not take that for a hang.
func (d *daemon) runPrograms(ctx context.Context) error {
	running, finished := context.WithCancel(context.WithoutCancel(ctx))
	var g errgroup.Group
	g.Go(func() error {
		<-ctx.Done()
		return feedWatchdog(running, d.log, running.Err)
	})
	// The engine moves all threads to the real-time class as it starts. A fork in that
	// moment could inherit the class.
	select {
	case <-d.engine.Ready():
	case <-ctx.Done():
	}
	d.notifier.Run(ctx)
	finished()
	return g.Wait()
}

// claimantsWithin bounds one round of questions. The engine may have ended meanwhile.
const claimantsWithin = 3 * time.Second

// A resourceCluster implements notify.Cluster.
type resourceCluster struct {
	*daemon
	leave context.Context // ends before the engine does
}

func (c resourceCluster) SetResources(running bool) { c.gossip.SetResources(running) }

func (c resourceCluster) SetBroken(why string) {
	c.engine.SetFault(c.leave, fault.Fault{Source: fault.Resources, Effect: fault.Degrade, Message: why})
}

// Claimants asks the directors that send heartbeats, because gossip may be late. Gossip
// speaks for those that do not answer, such as one that stops.
func (c resourceCluster) Claimants(ctx context.Context) (claimants, silent []string) {
	ctx, cancel := context.WithTimeout(ctx, claimantsWithin)
	defer cancel()
	claimants = c.gossip.WithResources()
	snap, err := c.engine.Snapshot(ctx)
	if err != nil {
		return claimants, []string{c.settings.Node}
	}
	peers := c.gossip.Members()
	for _, m := range snap.Members[1:] {
		p, met := peers[m.Name]
		if !m.Heard || m.Role != "director" || m.State == membership.Left.String() || met && !p.Requests { // a release without [notify]
			continue
		}
		answer, err := c.askDirector(ctx, &remote.Request{From: c.settings.Node, To: m.Name, Method: http.MethodGet, Resource: "/resources"})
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
