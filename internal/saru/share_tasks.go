package saru

import (
	"context"
	"errors"
	"time"

	"saru/internal/base/task"
	"saru/internal/daemon/eventlog"
	"saru/internal/desired"
	"saru/internal/saru/fault"
	"saru/internal/saru/fitness/addrloss"
	"saru/internal/saru/host/repair"
	"saru/internal/saru/lease/foreign"
	"saru/internal/saru/lease/transport"
	"saru/internal/saru/settings"
	"saru/membership"
)

// run runs the share's tasks until ctx ends or one fails, and then closes the share. ready is
// called when all tasks work.
func (rs *runningShare) run(ctx context.Context, ready func()) (err error) {
	s, log := rs.live.Start, rs.log
	defer func() {
		rs.share.clearRunningShare()
		rs.share.isRestarting = transport.NeedsRestart(err)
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
	tasksCtx, stop := context.WithCancelCause(context.WithoutCancel(ctx))
	defer stop(nil)
	rs.share.setRunningShare(tasksCtx, rs)
	repairs := repair.Reporter{Log: rs.log, Events: &rs.events, SetFault: rs.engine.SetFault}
	rs.reconciler = repairs.NewReconciler(tasksCtx, rs.requiredKernelObjects(tasksCtx))
	err = task.Run(tasksCtx, ready, append(rs.tasksOfEveryNode(rs.reconciler, stop), rs.mode.Tasks(tasksCtx, rs.reconciler)...)...)
	log.Info("stop", "err", err)
	return err
}

// tasksOfEveryNode returns the tasks that every node runs. stop is called when the engine has
// ended.
func (rs *runningShare) tasksOfEveryNode(reconciler *desired.Reconciler, stop context.CancelCauseFunc) []task.Task {
	all := []task.Task{
		cancelOnExitTask{rs.engine, stop},
		rs.gossip, rs.syncdMonitor, rs.pinger, rs.share.controlServer, rs.metricsServer, reconciler,
		task.Func{Name: "state to gossip", Do: rs.publishStateByGossip},
		task.Func{Name: "other directors' requests", Do: rs.directors.Run},
		task.Func{Name: "gossip check", Do: func(ctx context.Context) error {
			return rs.lanWatcher.WatchGossip(ctx, rs.live.Start.BindAddr.Port(), rs.lacksGossipForLostAddr)
		}},
		task.Func{Name: "reports", Do: rs.exchangeReports},
		task.Func{Name: "log of changes", Do: rs.logChanges},
		task.Func{Name: "reload", Do: rs.handleReloads},
		task.Func{Name: "address changes", Do: rs.applyReloadedAddresses},
		task.Func{Name: "watchdog", Do: rs.feedWatchdog},
		task.Func{Name: "trackers", Do: rs.trackers.Run},
		task.Func{Name: "the primary's term", Do: rs.trackers.StoreRecords},
		task.Func{Name: "notify", Do: rs.runNotifyPrograms},
	}
	if s := rs.live.Start; s.HasShare() {
		losses := &addrloss.Monitor{
			Log: rs.log, Events: &rs.events, Settings: rs.live, Engine: rs.engine, Reports: rs.reports, Reconciler: reconciler,
			Host: rs.process.host, Network: &rs.share.hostNetwork, FloatingIPs: rs.floatingIPs, HasRoleScript: rs.notifier.MayStartServer,
		}
		changes := reconciler.Subscribe()
		all = append(all,
			task.Func{Name: "the host's network", Do: func(ctx context.Context) error { return losses.Run(ctx, changes) }},
			task.Func{Name: "checkd", Do: rs.checkdMonitor.Run},
			task.Func{Name: "foreign directors", Do: func(ctx context.Context) error {
				return foreign.Watch(ctx, rs.log, rs.live.Load, rs.live.JoinAddrs, rs.mode.IsOwnAddress, rs.engine)
			}})
	}
	if rs.live.Start.HasAddresses() {
		all = append(all, task.Func{Name: "clients' handshakes", Do: rs.handshakes.Run})
	}
	if rs.fastPath != nil {
		changes := reconciler.Subscribe()
		all = append(all, task.Func{Name: "fast path", Do: func(ctx context.Context) error {
			return rs.fastPath.Run(ctx, changes, func(f fault.Fault) {
				rs.engine.SetFault(ctx, f)
				rs.reports.RequestRenewal()
			})
		}})
	}
	if rs.ownPorts != nil {
		all = append(all, task.Func{Name: "the director's own ports", Do: rs.ownPorts.Run})
	}
	if rs.floatingIPs != nil {
		all = append(all, task.Func{Name: "the owner's network", Do: func(ctx context.Context) error {
			return rs.floatingIPs.Run(ctx, rs.engine.SetFault)
		}})
	}
	return append(all, rs.engine.HelperTasks()...)
}

// cancelOnExitTask wraps a task, and stops all other tasks when it returns.
type cancelOnExitTask struct {
	task.Task
	cancelOtherTasks context.CancelCauseFunc
}

func (t cancelOnExitTask) Run(ctx context.Context) error {
	err := t.Task.Run(ctx)
	t.cancelOtherTasks(err)
	return err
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

// lacksGossipForLostAddr reports whether gossip with a member fails because it, or this node, has
// lost the address of cluster.bind.
func (rs *runningShare) lacksGossipForLostAddr(name string) bool {
	return rs.share.hostNetwork.LacksBindAddr() || rs.prober.LacksBindAddr(name)
}

// requiredKernelObjects lists the kernel state that saru checks and repairs for the share.
// Sockets are not listed: one that is bound to an interface breaks only with that interface,
// which is listed. Neither are the queues of nfnetlink_queue, which no other program can
// unbind.
func (rs *runningShare) requiredKernelObjects(ctx context.Context) (all []repair.Object) {
	s := rs.live.Start
	carriers := s.InterfacesWithoutMAC()
	if s.OnlyElects() && s.Interface != "" {
		carriers = append([]string{s.Interface}, carriers...)
	}
	for _, device := range carriers {
		all = append(all, repair.Object{Object: repair.WatchedCarrier{Device: device, LoadSettings: rs.live.Load}, HarmWhileBroken: fault.HarmUnsafe})
	}
	all = append(all, rs.mode.KernelObjects(ctx)...)
	if s.File.Share.NonlocalBind {
		all = append(all, repair.Object{Object: &rs.share.nonlocalBind, HarmWhileBroken: fault.HarmUnproven})
	}
	if rs.ownPorts != nil {
		all = append(all, repair.Object{Object: rs.ownPorts, HarmWhileBroken: fault.HarmUnproven, FaultsOnlyIfRepairRefused: true})
	}
	for _, p := range rs.heartbeatPaths {
		if p.IsMulticast {
			all = append(all, repair.Object{Object: transport.NewMulticastMembership(p, s.BindAddr.Addr()), HarmWhileBroken: fault.HarmUnproven, IsHiddenFromStatus: true})
		}
	}
	return all
}
