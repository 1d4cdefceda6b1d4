package saru

import (
	"context"
	"errors"
	"time"

	"saru/internal/eventlog"
	"saru/internal/saru/local"
	"saru/internal/saru/services"
	"saru/internal/saru/settings"
	"saru/internal/task"
	"saru/membership"
)

// run runs the share's tasks until ctx ends or one fails, and then closes the share. ready is
// called when all tasks work.
func (rs *runningShare) run(ctx context.Context, ready func()) (err error) {
	s, log := rs.settings, rs.log
	defer func() {
		rs.share.clearRunning()
		err = errors.Join(err, rs.close())
	}()
	rs.startedAt = time.Now()
	log.Info("start", "node", s.Node, "cluster", s.Cluster, "version", rs.process.Version, "share", settings.VIPList(s.VIPs), "lease", s.Lease)
	rs.warnOfObstacles()
	for _, warning := range s.Warnings() {
		log.Warn(warning)
	}
	rs.events.Note(eventlog.KindStart, "saru %s starts", rs.process.Version)
	if len(s.VIPs) == 0 && !s.Witness {
		log.Warn("share.addresses is not set: this director is a member of the cluster, but serves no clients")
	}
	// The other tasks live on until the engine has given the share away.
	tasksCtx, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	rs.share.setRunning(tasksCtx, rs)
	err = task.Run(tasksCtx, ready, append(rs.memberTasks(tasksCtx, stop), rs.servingTasks()...)...)
	log.Info("stop", "err", err)
	return err
}

// memberTasks returns the tasks that every node runs. stop is called when the engine has ended.
func (rs *runningShare) memberTasks(ctx context.Context, stop context.CancelFunc) []task.Task {
	all := []task.Task{
		stopOnExit{rs.engine, stop},
		rs.gossip, rs.syncdGate, rs.pinger, rs.share.controlServer, rs.newReconciler(ctx),
		task.Func{Name: "state to gossip", Do: rs.gossipState},
		task.Func{Name: "other directors' requests", Do: rs.serveRemoteRequests},
		task.Func{Name: "reload", Do: rs.handleReloads},
		task.Func{Name: "watchdog", Do: rs.feedWatchdog},
		task.Func{Name: "notify", Do: rs.runNotifyPrograms},
	}
	if rs.metrics != nil {
		all = append(all, rs.metrics)
	}
	return append(all, rs.engine.Helpers()...)
}

// servingTasks returns the additional tasks of a node that has virtual addresses.
func (rs *runningShare) servingTasks() []task.Task {
	if rs.filter == nil {
		return nil
	}
	s, all := rs.settings, []task.Task{rs.prober}
	add := func(name string, do func(context.Context) error) { all = append(all, task.Func{Name: name, Do: do}) }
	if queues, is := rs.filter.(task.Task); is {
		all = append(all, queues)
	}
	for _, l := range rs.lans() {
		all = append(all, l)
	}
	if rs.planFollower != nil {
		add("services", rs.followServices)
	}
	if s.IPVS {
		add("IPVS readiness", func(ctx context.Context) error {
			return services.WatchReadiness(ctx, rs.log, s.VIPs, rs.engine.SetFault)
		})
	}
	add("checkd", rs.watchCheckd)
	add("interfaces", rs.awaitRestartRequest)
	add("announcements", rs.announceVIPs)
	add("ARP check", func(ctx context.Context) error { return rs.lanWatcher.WatchARP(ctx, s.Interface, s.VIPs) })
	return append(all, rs.mode.tasks()...)
}

// followServices keeps the filter and the mode's rules divided as IPVS requires.
func (rs *runningShare) followServices(ctx context.Context) error {
	k := services.Kernel{Prepare: rs.engine.Prepare, Replan: rs.filter.Replan}
	if wrap := rs.modeHooks.wrapReplan; wrap != nil {
		k = wrap(k)
	}
	return rs.planFollower.Run(ctx, rs.engine, rs.gossip, k, rs.process.ipvs.Changed)
}

// watchCheckd degrades this director while it alone cannot reach the real servers.
func (rs *runningShare) watchCheckd(ctx context.Context) error {
	return local.WatchCheckd(ctx, rs.settings.File.Control.Checkd, rs.engine.SetFault)
}

// stopOnExit wraps a task, and stops all other tasks when it returns.
type stopOnExit struct {
	task.Task
	stop context.CancelFunc
}

func (s stopOnExit) Run(ctx context.Context) error {
	defer s.stop()
	return s.Task.Run(ctx)
}

// gossipState gossips this node's state, for the other members' status.
func (rs *runningShare) gossipState(ctx context.Context) error {
	for {
		state := ""
		if err := rs.engine.Do(ctx, func(c *membership.Core, _ time.Duration) { state = c.State().String() }); err != nil {
			return nil // Do fails only when ctx has ended.
		}
		rs.gossip.SetState(state)
		if !task.AwaitNextPeriod(ctx, time.Second) {
			return nil
		}
	}
}
