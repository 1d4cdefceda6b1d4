package notify

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// A start or stop that failed is retried. The delay doubles from minRetryDelay to
// maxRetryDelay.
const minRetryDelay, maxRetryDelay = time.Second, time.Minute

// Linux-HA's heartbeat reads the output of "status" and ignores the exit status: see
// we_own_resource in its ResourceManager. These patterns do the same.
var (
	stoppedPattern = regexp.MustCompile(`(?s)[Nn][Oo][Tt] .*[Rr]unning`)
	runningPattern = regexp.MustCompile(`[Rr]unning|OK`)
)

// A resourceGroup is the resources of a share. They start from left to right, and stop in
// reverse.
type resourceGroup struct {
	*Notifier
	scripts [][]string
	// started is how many of the scripts, from the left, are running.
	started int
	// needStop is how many of the scripts, from the left, need a stop. A start that failed may
	// have done half its work.
	needStop int
	// hasTurn is set once no other director runs the resources.
	hasTurn bool
}

// manageResources keeps the resources running while this director has roleMaster, and stopped
// otherwise.
func (n *Notifier) manageResources(ctx context.Context) {
	g := resourceGroup{Notifier: n}
	c := <-n.resources
	for pause := minRetryDelay; ; {
		var retry <-chan time.Time
		err := g.applyRole(ctx, c)
		if n.setFault("resources", err); err != nil {
			retry, pause = time.After(pause), min(2*pause, maxRetryDelay)
		}
		select {
		case <-retry:
		case <-n.reloads:
			pause = minRetryDelay
			n.cluster.SetBroken("")
		case next, more := <-n.resources:
			if !more {
				return
			}
			c, pause = next, minRetryDelay
		}
	}
}

// applyRole starts or stops the configured resources for c's role.
func (g *resourceGroup) applyRole(ctx context.Context, c change) error {
	if err := g.setScripts(ctx, c, g.config().Resources); err != nil {
		return err
	}
	if c.role() == roleMaster && len(g.scripts) > 0 {
		return g.start(ctx, c)
	}
	if err := g.stop(ctx, c, 0); err != nil {
		return err
	}
	g.hasTurn = false
	g.setClaim(false)
	return nil
}

// setScripts replaces the list of resources. It stops the old ones from the first difference
// on. New ones may already be running, as after a crash of saru.
func (g *resourceGroup) setScripts(ctx context.Context, c change, scripts [][]string) error {
	same := 0
	for same < min(len(scripts), len(g.scripts)) && slices.Equal(scripts[same], g.scripts[same]) {
		same++
	}
	if err := g.stop(ctx, c, same); err != nil {
		return err
	}
	g.scripts = scripts
	for i := same; i < len(scripts); i++ {
		if g.isRunning(ctx, c, scripts[i]) {
			g.needStop = i + 1
			g.setClaim(true)
		}
	}
	return nil
}

// start starts the resources once no other director runs them. It gives up when the role or
// the settings change.
//
// In mode single a failure degrades this director, so that another takes the share. The
// director stays degraded until a start succeeds or saru is reloaded, because each further try
// would interrupt the service. In other modes a resource that fails everywhere would pile all
// clients on one director.
func (g *resourceGroup) start(ctx context.Context, c change) error {
	if g.hasTurn = g.hasTurn || g.awaitTurn(ctx); !g.hasTurn {
		return nil
	}
	for ; g.started < len(g.scripts); g.started++ {
		if g.isOutdated() {
			return nil
		}
		g.needStop = max(g.needStop, g.started+1)
		script := g.scripts[g.started]
		if g.isRunning(ctx, c, script) {
			continue
		}
		if err := g.runChecked(ctx, c, script, "start"); err != nil {
			if g.share.Mode.HasSingleOwner() {
				g.cluster.SetBroken("resource " + script[0] + " did not start; repair it, then reload saru")
			}
			return err
		}
	}
	g.cluster.SetBroken("")
	return nil
}

// isOutdated reports whether a newer role or a reload waits.
func (g *resourceGroup) isOutdated() bool { return len(g.resources)+len(g.reloads) > 0 }

// stop stops the resources, except for the first keep of them.
func (g *resourceGroup) stop(ctx context.Context, c change, keep int) error {
	for g.started = min(g.started, keep); g.needStop > keep; g.needStop-- {
		script := g.scripts[g.needStop-1]
		// Many scripts fail to stop a service that does not run.
		if err := g.runChecked(ctx, c, script, "stop"); err != nil {
			if status, unknown := g.runProgram(ctx, c, script, "status"); unknown != nil || reportsRunning(status.Output) {
				return err
			}
		}
	}
	return nil
}

func (g *resourceGroup) isRunning(ctx context.Context, c change, script []string) bool {
	status, err := g.runProgram(ctx, c, script, "status")
	return err == nil && reportsRunning(status.Output)
}

func reportsRunning(status []byte) bool {
	return runningPattern.Match(status) && !stoppedPattern.Match(status)
}

// claimPollInterval is how often a director asks whether another still runs the resources.
const claimPollInterval = 200 * time.Millisecond

// Claims reports whether this director runs resources, or is about to start them.
func (n *Notifier) Claims() bool { return n.claims.Load() }

// setClaim sets the claim and also gossips it, for times when this director does not answer
// requests.
func (n *Notifier) setClaim(on bool) {
	n.claims.Store(on)
	n.cluster.SetResources(on)
}

// awaitTurn returns true once this director alone claims the resources. It gives up when
// the role or the settings change.
//
// A director claims first and asks afterwards, so of two directors at least one sees the
// other's claim. A director that is alive but does not answer is waited for during one
// timeout.
func (g *resourceGroup) awaitTurn(ctx context.Context) bool {
	for since := time.Now(); !g.isOutdated(); time.Sleep(claimPollInterval) {
		g.claims.Store(true)
		claimants, silent := g.cluster.Claimants(ctx)
		overdue := time.Since(since) > g.config().Timeout
		if len(claimants) == 0 && (len(silent) == 0 || overdue) {
			if len(silent) > 0 {
				g.log.Warn("notify: starting the resources, though some directors did not say whether they run them", "directors", silent)
			}
			g.setClaim(true)
			return true
		}
		g.claims.Store(g.needStop > 0)
		if slices.Sort(claimants); overdue {
			g.setFault("resources", fmt.Errorf("waiting for %s to stop them; see 'saru status %s'", strings.Join(claimants, " and "), claimants[0]))
		}
	}
	return false
}
