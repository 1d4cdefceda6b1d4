package saru

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"saru/internal/base/prefix"
	"saru/internal/base/task"
	"saru/internal/daemon/eventlog"
	"saru/internal/saru/fault"
	"saru/internal/saru/foreign"
	"saru/internal/saru/services"
	"saru/internal/saru/settings"
	"saru/membership"
)

// run runs the share's tasks until ctx ends or one fails, and then closes the share. ready is
// called when all tasks work.
func (rs *runningShare) run(ctx context.Context, ready func()) (err error) {
	s, log := rs.startSettings, rs.log
	defer func() {
		rs.share.clearRunningShare()
		err = errors.Join(err, rs.close())
	}()
	rs.startedAt = time.Now()
	log.Info("start", "node", s.NodeName, "cluster", s.ClusterName, "version", rs.process.Version, "share", settings.JoinVIPs(s.VIPs), "lease", s.Lease)
	rs.warnOfFirewallAndLargeNetworks()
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
	err = task.Run(tasksCtx, ready, append(rs.tasksOfEveryNode(tasksCtx, stop), rs.tasksForServingClients()...)...)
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
	if rs.ownerNetwork != nil {
		all = append(all, task.Func{Name: "the owner's network", Do: rs.keepOwnerNetwork})
	}
	if rs.metricsServer != nil {
		all = append(all, rs.metricsServer)
	}
	return append(all, rs.engine.HelperTasks()...)
}

// tasksForServingClients returns the additional tasks of a node that has virtual addresses.
func (rs *runningShare) tasksForServingClients() []task.Task {
	if rs.routed != nil {
		return append(append(rs.tasksForWatchingIPVS(rs.routed.setIPVSFault), rs.routed.tasks()...), task.Func{Name: "drain before a stop", Do: func(ctx context.Context) error {
			rs.routed.drainBeforeStop(ctx, rs.stopRequested, rs.leaveCluster)
			<-ctx.Done()
			return nil
		}})
	}
	if rs.filter == nil {
		return nil
	}
	s, all := rs.startSettings, []task.Task{rs.prober}
	add := func(name string, do func(context.Context) error) { all = append(all, task.Func{Name: name, Do: do}) }
	if queues, is := rs.filter.(task.Task); is {
		all = append(all, queues)
	}
	for _, l := range rs.openedLANs() {
		all = append(all, l)
	}
	if rs.divisionUpdater != nil {
		add("services", rs.adaptDivisionToIPVS)
	}
	all = append(all, rs.tasksForWatchingIPVS(rs.engine.SetFault)...)
	add("interfaces", rs.awaitRestartRequest)
	add("link check", rs.linkChecker.Run)
	add("LAN split check", rs.splitWatcher.Run)
	if s.Mode.NeedsOneLAN() {
		add("subnet check", func(ctx context.Context) error { return rs.lanWatcher.WatchSubnets(ctx, s.Interface, s.Mode) })
	}
	add("other directors' addresses", rs.compareAddresses)
	add("announcements", rs.announceVIPs)
	add("address conflicts", func(ctx context.Context) error { return rs.lanWatcher.WatchAddressConflicts(ctx, rs.askForVIPs) })
	for _, device := range s.Interfaces() {
		add("ARP check on "+device, func(ctx context.Context) error {
			return rs.lanWatcher.WatchARP(ctx, device, func() []netip.Prefix {
				return prefix.Intersect(rs.loadCurrentSettings().VIPsOn(device), rs.findCommonVIPs(ctx))
			})
		})
	}
	if rs.ownerMACs != nil {
		add("owner's MACs", func(ctx context.Context) error { return rs.ownerMACs.Run(ctx, rs.engine.AnswersForVIPs) })
	}
	return append(all, rs.mode.tasks()...)
}

// tasksForWatchingIPVS returns the tasks that look for missing services and real servers.
// setIPVSFault gets the fault of fault.SourceIPVS.
func (rs *runningShare) tasksForWatchingIPVS(setIPVSFault func(context.Context, fault.Fault)) []task.Task {
	if !rs.startSettings.UsesIPVS {
		return nil
	}
	all := []task.Task{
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
	if !rs.startSettings.Mode.IsRouted() {
		return all
	}
	return append(all, task.Func{Name: "rules for routed services", Do: func(ctx context.Context) error {
		return services.WatchRoutedRules(ctx, rs.log, rs.loadCurrentSettings, rs.engine.SetFault)
	}})
}

// adaptDivisionToIPVS changes how the filter and the mode's rules map packets to buckets
// whenever the services in IPVS require it, until ctx ends.
func (rs *runningShare) adaptDivisionToIPVS(ctx context.Context) error {
	return rs.divisionUpdater.Run(ctx, rs.engine, rs.gossip, rs.planLoader(), rs.process.serviceReader.Changed)
}

// planLoader returns the functions that load a plan into the filter and the mode's rules.
func (rs *runningShare) planLoader() services.PlanLoader {
	k := services.PlanLoader{PreparePlan: rs.engine.PreparePlan, ReplacePlan: rs.filter.Replan}
	if wrap := rs.modeHooks.wrapPlanLoader; wrap != nil {
		k = wrap(k)
	}
	return k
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
