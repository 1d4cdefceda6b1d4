package notify

import (
	"context"
	"regexp"
	"slices"
	"time"
)

// A start or stop that failed is repeated after pauses that double.
const firstRetry, lastRetry = time.Second, time.Minute

// heartbeat reads the output of "status" and ignores the exit status: see we_own_resource
// in its ResourceManager.
var (
	saysStopped = regexp.MustCompile(`(?s)[Nn][Oo][Tt] .*[Rr]unning`)
	saysRunning = regexp.MustCompile(`[Rr]unning|OK`)
)

// A group is the resources of a share. They start from left to right, and stop in reverse.
type group struct {
	*Notifier
	scripts [][]string
	started int  // this many run
	touched int  // this many need a stop; a start that failed may have done half its work
	hasTurn bool // no other director runs them
}

// manageResources keeps the resources running while this director is active, and stopped
// otherwise.
func (n *Notifier) manageResources(ctx context.Context) {
	g := group{Notifier: n}
	c := <-n.resources
	for pause := firstRetry; ; {
		var retry <-chan time.Time
		err := g.reach(ctx, c)
		if n.setFault("resources", err); err != nil {
			retry, pause = time.After(pause), min(2*pause, lastRetry)
		}
		select {
		case <-retry:
		case <-n.reloads:
			pause = firstRetry
			n.cluster.SetBroken("")
		case next, more := <-n.resources:
			if !more {
				return
			}
			c, pause = next, firstRetry
		}
	}
}

// reach starts or stops the configured resources for c's role.
func (g *group) reach(ctx context.Context, c change) error {
	if err := g.adopt(ctx, c, g.config().Resources); err != nil {
		return err
	}
	if c.role() == active && len(g.scripts) > 0 {
		return g.start(ctx, c)
	}
	if err := g.stop(ctx, c, 0); err != nil {
		return err
	}
	g.hasTurn = false
	g.setClaim(false)
	return nil
}

// adopt replaces the list of resources. It stops the old ones from the first difference on.
// New ones may already run, as after a crash of saru.
func (g *group) adopt(ctx context.Context, c change, scripts [][]string) error {
	same := 0
	for same < min(len(scripts), len(g.scripts)) && slices.Equal(scripts[same], g.scripts[same]) {
		same++
	}
	if err := g.stop(ctx, c, same); err != nil {
		return err
	}
	g.scripts = scripts
	for i := same; i < len(scripts); i++ {
		if g.runs(ctx, c, scripts[i]) {
			g.touched = i + 1
			g.setClaim(true)
		}
	}
	return nil
}

// start gives up when the role or the settings change.
//
// In mode single a failure degrades this director, so that another takes the share. That
// lasts until a start succeeds or a reload: each further try would interrupt the service.
// In other modes a resource that fails everywhere would pile all clients on one director.
func (g *group) start(ctx context.Context, c change) error {
	if g.hasTurn = g.hasTurn || g.awaitTurn(ctx); !g.hasTurn {
		return nil
	}
	for ; g.started < len(g.scripts); g.started++ {
		if g.outdated() {
			return nil
		}
		g.touched = max(g.touched, g.started+1)
		script := g.scripts[g.started]
		if g.runs(ctx, c, script) {
			continue
		}
		if err := g.perform(ctx, c, script, "start"); err != nil {
			if g.share.Mode.HasSingleOwner() {
				g.cluster.SetBroken("resource " + script[0] + " did not start; repair it, then reload saru")
			}
			return err
		}
	}
	g.cluster.SetBroken("")
	return nil
}

// outdated reports whether a newer role or a reload waits.
func (g *group) outdated() bool { return len(g.resources)+len(g.reloads) > 0 }

// stop stops all resources but the first keep.
func (g *group) stop(ctx context.Context, c change, keep int) error {
	for g.started = min(g.started, keep); g.touched > keep; g.touched-- {
		script := g.scripts[g.touched-1]
		// Many scripts fail to stop a service that does not run.
		if err := g.perform(ctx, c, script, "stop"); err != nil {
			if status, unknown := g.launch(ctx, c, script, "status"); unknown != nil || running(status.Output) {
				return err
			}
		}
	}
	return nil
}

func (g *group) runs(ctx context.Context, c change, script []string) bool {
	status, err := g.launch(ctx, c, script, "status")
	return err == nil && running(status.Output)
}

func running(status []byte) bool { return saysRunning.Match(status) && !saysStopped.Match(status) }
