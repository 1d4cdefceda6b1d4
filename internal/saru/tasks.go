package saru

import (
	"context"
	"errors"
	"time"

	"saru/internal/base/task"
	"saru/internal/daemon/eventlog"
	"saru/internal/saru/fault"
	"saru/internal/saru/host/services"
	"saru/internal/saru/lease/foreign"
	"saru/internal/saru/lease/transport"
	"saru/internal/saru/settings"
	"saru/internal/seal"
	"saru/membership"
)

// run runs the share's tasks until ctx ends or one fails, and then closes the share. ready is
// called when all tasks work.
func (rs *runningShare) run(ctx context.Context, ready func()) (err error) {
	s, log := rs.startSettings, rs.log
	defer func() {
		rs.share.clearRunningShare()
		rs.share.isRestarting = errors.Is(err, transport.ErrInterfaceRecreated) || errors.Is(err, seal.ErrRestored)
		err = errors.Join(err, rs.close())
	}()
	log.Info("start", "node", s.NodeName, "cluster", s.ClusterName, "version", rs.process.Version, "share", settings.JoinVIPs(s.VIPs), "lease", s.Lease)
	for _, warning := range s.Warnings() {
		log.Warn(warning)
	}
	rs.events.Add(eventlog.Event{Kind: eventlog.KindStart, Code: eventlog.CodeStarted, Text: "saru " + rs.process.Version + " starts"})
	if !s.HasShare() && !s.IsWitness {
		log.Warn("share.addresses is not set: this director is a member of the cluster, but serves no clients")
	}
	// Do not cancel the tasks with ctx. They must keep running until the engine has handed its
	// buckets to the other directors.
	tasksCtx, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	rs.share.setRunningShare(tasksCtx, rs)
	err = task.Run(tasksCtx, ready, append(rs.tasksOfEveryNode(tasksCtx, stop), rs.mode.tasks()...)...)
	log.Info("stop", "err", err)
	return err
}

// tasksOfEveryNode returns the tasks that every node runs. stop is called when the engine has
// ended.
func (rs *runningShare) tasksOfEveryNode(ctx context.Context, stop context.CancelFunc) []task.Task {
	rs.reconciler = rs.newReconciler(ctx)
	all := []task.Task{
		cancelOnExitTask{rs.engine, stop},
		rs.gossip, rs.syncdMonitor, rs.pinger, rs.share.controlServer, rs.reconciler,
		task.Func{Name: "state to gossip", Do: rs.publishStateByGossip},
		task.Func{Name: "other directors' requests", Do: rs.serveRemoteRequests},
		task.Func{Name: "gossip check", Do: func(ctx context.Context) error {
			return rs.lanWatcher.WatchGossip(ctx, rs.startSettings.BindAddr.Port(), rs.lacksGossipForLostAddr)
		}},
		task.Func{Name: "reports", Do: rs.exchangeReports},
		task.Func{Name: "reload", Do: rs.handleReloads},
		task.Func{Name: "address changes", Do: rs.applyReloadedAddresses},
		task.Func{Name: "watchdog", Do: rs.feedWatchdog},
		task.Func{Name: "trackers", Do: rs.followTrackers},
		task.Func{Name: "notify", Do: rs.runNotifyPrograms},
	}
	if s := rs.startSettings; s.HasShare() {
		changes := rs.reconciler.Subscribe()
		all = append(all,
			task.Func{Name: "the host's network", Do: func(ctx context.Context) error { return rs.watchHostNetwork(ctx, changes) }},
			task.Func{Name: "checkd", Do: rs.checkdMonitor.Run},
			task.Func{Name: "foreign directors", Do: func(ctx context.Context) error {
				return foreign.Watch(ctx, rs.log, rs.loadCurrentSettings, rs.loadJoinAddrs, rs.engine)
			}})
	}
	if rs.startSettings.HasAddresses() {
		all = append(all, task.Func{Name: "clients' handshakes", Do: rs.watchHandshakes})
	}
	if rs.fastPath != nil {
		changes := rs.reconciler.Subscribe()
		all = append(all, task.Func{Name: "fast path", Do: func(ctx context.Context) error { return rs.fastPath.run(ctx, changes) }})
	}
	if rs.ownerNetwork != nil {
		all = append(all, task.Func{Name: "the owner's network", Do: rs.keepOwnerNetwork})
	}
	if rs.metricsServer != nil {
		all = append(all, rs.metricsServer)
	}
	return append(all, rs.engine.HelperTasks()...)
}

// tasksForWatchingIPVS returns the tasks that look for missing services and real servers.
// setIPVSFault gets the fault of fault.SourceIPVS.
func (rs *runningShare) tasksForWatchingIPVS(setIPVSFault func(context.Context, fault.Fault)) []task.Task {
	if !rs.startSettings.UsesIPVS {
		return nil
	}
	return []task.Task{
		task.Func{Name: "IPVS readiness", Do: func(ctx context.Context) error {
			return services.WatchReadiness(ctx, rs.log, rs.loadVIPs, rs.checkdMonitor, setIPVSFault)
		}},
		task.Func{Name: "services without servers", Do: func(ctx context.Context) error {
			return services.WatchEmptyServices(ctx, rs.log, rs.loadVIPs, rs.process.serviceReader, rs.checkdMonitor, rs.engine.SetFault)
		}},
		task.Func{Name: "addresses without services", Do: func(ctx context.Context) error {
			return services.WatchMissingServices(ctx, rs.loadVIPs, rs.share.acceptedConfig.Load, rs.process.serviceReader, rs.engine.SetFault)
		}},
	}
}

// cancelOnExitTask wraps a task, and stops all other tasks when it returns.
type cancelOnExitTask struct {
	task.Task
	cancelOtherTasks context.CancelFunc
}

func (t cancelOnExitTask) Run(ctx context.Context) error {
	defer t.cancelOtherTasks()
	return t.Task.Run(ctx)
}

// publishStateByGossip gossips this node's state, for the other members' status.
func (rs *runningShare) publishStateByGossip(ctx context.Context) error {
	for {
		state := ""
		if err := rs.engine.WithCore(ctx, func(c *membership.Core, _ time.Duration) { state = c.State().String() }); err != nil {
			return nil // Do fails only when ctx has ended.
		}
		rs.gossip.SetState(state)
		if !task.AwaitNextPeriod(ctx, time.Second) {
			return nil
		}
	}
}
