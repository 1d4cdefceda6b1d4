package notify

import (
	"context"
	"slices"
	"time"

	"saru/internal/daemon/program"
)

// A start or stop that failed is retried. The delay doubles from minRetryDelay to
// maxRetryDelay.
const minRetryDelay, maxRetryDelay = time.Second, time.Minute

// When saru stops, it waits for the resources, but not for ever.
const (
	// maxFailedStopsAtExit bounds the tries of a stop that exits with an error.
	maxFailedStopsAtExit = 2
	// maxWaitAtExit is for how long a stop that is killed is repeated. It is longer than the 90 s
	// that systemd gives a unit to stop.
	maxWaitAtExit = 2 * time.Minute
)

// A resourceGroup holds a share's resource scripts, as on a line of Linux-HA's haresources.
// They start in the listed order, and stop in reverse.
type resourceGroup struct {
	*Notifier
	scripts [][]string
	// scriptsStarted is how many scripts at the beginning of the list are running.
	scriptsStarted int
	// scriptsNeedingStop is how many scripts at the beginning of the list must be stopped. It
	// includes one whose start failed, since that may have done half its work.
	scriptsNeedingStop int
	// unfinishedStopAt is the position in the list, from 1, of a script whose last stop was killed.
	// It is 0 if there is none.
	unfinishedStopAt int
	// isSoleClaimant is set once no other director runs the resources.
	isSoleClaimant bool
}

// manageResources keeps the resources running while this director has roleMaster, and stopped
// otherwise.
func (n *Notifier) manageResources(ctx context.Context) {
	g := resourceGroup{Notifier: n}
	c, stopping := <-n.resourceQueue, n.cluster.Stopping()
	// exitDeadline is zero until the share begins to stop.
	var exitDeadline time.Time
	failedStops := 0
	for pause := minRetryDelay; ; {
		var retry <-chan time.Time
		err := g.applyRole(ctx, c)
		n.setFault("resources", err)
		if err != nil {
			retry, pause = time.After(pause), min(2*pause, maxRetryDelay)
		}
		if err != nil && !exitDeadline.IsZero() && c.role() != roleMaster {
			pause = minRetryDelay
			if !isUnfinished(err) {
				failedStops++
			}
			if failedStops == maxFailedStopsAtExit || time.Now().After(exitDeadline) {
				n.log.Error("notify: saru stops, but its resources may still run; another director may start them too", "err", err)
				n.setClaimsResources(false)
				return
			}
		}
		select {
		case <-retry:
		case <-stopping:
			stopping = nil
			exitDeadline = time.Now().Add(maxWaitAtExit)
			pause = minRetryDelay
		case <-n.reloadSignal:
			pause = minRetryDelay
			n.setStartFailed("")
		case next, more := <-n.resourceQueue:
			if !more {
				return
			}
			c, pause = next, minRetryDelay
		}
	}
}

// applyRole starts or stops the configured resources for c's role.
func (g *resourceGroup) applyRole(ctx context.Context, c statusChange) error {
	if err := g.setScripts(ctx, c, g.config().ResourceScripts); err != nil {
		return err
	}
	if c.role() == roleMaster && len(g.scripts) > 0 {
		defer g.markStarting()()
		return g.start(ctx, c)
	}
	if err := g.stop(ctx, c, 0); err != nil {
		return err
	}
	g.isSoleClaimant = false
	g.setClaimsResources(false)
	return nil
}

// setScripts replaces the list of resources. It stops the old ones from the first difference
// on. New ones may already be running, as after a crash of saru.
func (g *resourceGroup) setScripts(ctx context.Context, c statusChange, scripts [][]string) error {
	same := 0
	for same < min(len(scripts), len(g.scripts)) && slices.Equal(scripts[same], g.scripts[same]) {
		same++
	}
	if err := g.stop(ctx, c, same); err != nil {
		return err
	}
	g.scripts = scripts
	for i := same; i < len(scripts); i++ {
		if g.queryStatus(ctx, c, scripts[i]) != statusStopped {
			g.scriptsNeedingStop = i + 1
			g.setClaimsResources(true)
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
func (g *resourceGroup) start(ctx context.Context, c statusChange) error {
	g.isSoleClaimant = g.isSoleClaimant || g.waitUntilSoleClaimant(ctx)
	if !g.isSoleClaimant {
		return nil
	}
	for ; g.scriptsStarted < len(g.scripts); g.scriptsStarted++ {
		if g.hasPendingRoleOrReload() {
			return nil
		}
		neededStop := g.scriptsNeedingStop
		g.scriptsNeedingStop = max(neededStop, g.scriptsStarted+1)
		script := g.scripts[g.scriptsStarted]
		if g.unfinishedStopAt == g.scriptsStarted+1 {
			// Only a start keeps that stop from taking effect later.
			g.unfinishedStopAt = 0
		} else if g.queryStatus(ctx, c, script) == statusRunning {
			continue
		}
		g.setRunningMark(script, true)
		if err := g.runAndRecordOutcome(ctx, c, script, "start"); err != nil {
			if program.IsRefused(err) {
				// Nothing has run. The stop would be refused too, and keep all others from starting the resource.
				g.scriptsNeedingStop = neededStop
				g.setRunningMark(script, neededStop > g.scriptsStarted)
			}
			if g.startSettings.ElectsOwner() {
				g.setStartFailed(program.NameForLog(script[0]))
			}
			return err
		}
	}
	g.setStartFailed("")
	return nil
}

// hasPendingRoleOrReload reports whether a newer role or a reload waits.
func (g *resourceGroup) hasPendingRoleOrReload() bool {
	return len(g.resourceQueue)+len(g.reloadSignal) > 0
}

// stop stops the resources, except for the first keep of them.
func (g *resourceGroup) stop(ctx context.Context, c statusChange, keep int) error {
	for g.scriptsStarted = min(g.scriptsStarted, keep); g.scriptsNeedingStop > keep; g.scriptsNeedingStop-- {
		script := g.scripts[g.scriptsNeedingStop-1]
		g.unfinishedStopAt = 0
		switch err := g.runAndRecordOutcome(ctx, c, script, "stop"); {
		case err == nil:
			g.setRunningMark(script, false)
		// The work may go on without the script, as a job of systemd does, and many scripts'
		// status says "not running" meanwhile.
		case isUnfinished(err):
			g.unfinishedStopAt = g.scriptsNeedingStop
			return stopError{err}
		case g.queryStatus(ctx, c, script) != statusStopped:
			return stopError{err}
		default:
			// Many scripts fail to stop a service that does not run.
			g.log.Warn("notify: a stop failed, but the resource does not run", "err", err)
		}
	}
	return nil
}

func (g *resourceGroup) queryStatus(ctx context.Context, c statusChange, script []string) resourceStatus {
	r, err := g.runProgram(ctx, c, script, "status")
	status := parseStatus(r, err)
	// A standby that never ran the resource must not keep the owner from starting it.
	if program.IsRefused(err) && !g.hasRunningMark(script) {
		return statusStopped
	}
	g.setRunningMark(script, status != statusStopped)
	if status == statusUnknown {
		g.log.Warn("notify: the status of a resource is unknown, so it may be running", "resource", program.NameForLog(script[0]), "exit", r.ExitStatus, "err", err)
	}
	return status
}
