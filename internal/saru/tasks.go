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
	"saru/partition"
)

// run serves an open share until ctx ends, and closes it.
func (d *daemon) run(ctx context.Context) (err error) {
	s, log := d.settings, d.log
	defer func() { d.ended(); err = errors.Join(err, d.close(d.Keep)) }()
	d.listening = time.Now()
	log.Info("start", "node", s.Node, "cluster", s.Cluster, "version", d.Version, "share", settings.VIPList(s.VIPs), "lease", s.Lease)
	d.warnOfObstacles()
	for _, says := range s.Warnings() {
		log.Warn(says)
	}
	d.events.Note(eventlog.Start, "saru %s starts", d.Version)
	if len(s.VIPs) == 0 && !s.Witness {
		log.Warn("share.addresses is not set: this director is a member of the cluster, but serves no clients")
	}
	// The other tasks live on until the engine has given the share away.
	inner, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	d.runs(inner)
	err = task.Run(inner, d.Ready, append(d.memberTasks(inner, stop), d.shareTasks()...)...)
	log.Info("stop", "err", err)
	return err
}

// memberTasks returns the tasks of every member. stop is called when the engine has ended.
func (d *daemon) memberTasks(ctx context.Context, stop context.CancelFunc) []task.Task {
	all := []task.Task{
		stopping{d.engine, stop},
		d.gossip, d.gate, d.pinger, d.control, d.keeper(ctx),
		task.Func{Name: "state to gossip", Do: d.announceState},
		task.Func{Name: "other directors' requests", Do: d.answerDirectors},
		task.Func{Name: "reload", Do: d.watchReload},
		task.Func{Name: "watchdog", Do: d.watchdog},
		task.Func{Name: "notify", Do: d.runPrograms},
	}
	if d.metrics != nil {
		all = append(all, d.metrics)
	}
	return append(all, d.engine.Helpers()...)
}

// shareTasks returns the further tasks of a member that has a share.
func (d *daemon) shareTasks() []task.Task {
	if d.filter == nil {
		return nil
	}
	s, all := d.settings, []task.Task{d.clients}
	add := func(name string, do func(context.Context) error) { all = append(all, task.Func{Name: name, Do: do}) }
	if queues, is := d.filter.(task.Task); is {
		all = append(all, queues)
	}
	if d.forward != nil {
		all = append(all, d.forward)
	}
	for _, l := range d.lans() {
		all = append(all, l)
	}
	if d.division != nil {
		add("services", d.followServices)
	}
	if s.IPVS {
		add("IPVS readiness", func(ctx context.Context) error { return services.WatchFilling(ctx, d.log, s.VIPs, d.engine.SetFault) })
	}
	add("checkd", d.watchCheckd)
	add("interfaces", d.watchInterfaces)
	add("announcements", d.announce)
	add("ARP check", func(ctx context.Context) error { return d.watcher.WatchARP(ctx, s.Interface, s.VIPs) })
	if d.trial != nil {
		add("flooding trial", d.trial.Run)
	}
	if !s.Mode.UsesOwnMAC() {
		add("flooding check", d.watcher.WatchFlooding)
	}
	if !s.Mode.UsesOwnMAC() && s.Backend != settings.BackendNfqueue {
		add("storm control check", func(ctx context.Context) error { return d.watcher.WatchStormControl(ctx, d.filter.Stats) })
	}
	return all
}

// followServices keeps the filter and the forwarding rules divided as IPVS requires.
func (d *daemon) followServices(ctx context.Context) error {
	k := services.Kernel{Prepare: d.engine.Prepare, Replan: d.filter.Replan}
	if f := d.forward; f != nil {
		k.Replan = replanBoth(d.filter.Replan, f.rules.Replan)
		k.Prepare = func(ctx context.Context, from, to partition.Plan) error {
			return errors.Join(d.engine.Prepare(ctx, from, to), f.rules.Prepare(from, to))
		}
	}
	return d.division.Run(ctx, d.engine, d.gossip, k, d.ipvs.Changed)
}

// watchCheckd degrades this director while it alone cannot reach the real servers.
func (d *daemon) watchCheckd(ctx context.Context) error {
	return local.WatchCheckd(ctx, d.settings.File.Control.Checkd, d.engine.SetFault)
}

// stopping is a task that ends all others when it ends.
type stopping struct {
	task.Task
	stop context.CancelFunc
}

func (s stopping) Run(ctx context.Context) error {
	defer s.stop()
	return s.Task.Run(ctx)
}

// announceState gossips this node's state, for the other members' status.
func (d *daemon) announceState(ctx context.Context) error {
	for {
		state := ""
		if err := d.engine.Do(ctx, func(c *membership.Core, _ time.Duration) { state = c.State().String() }); err != nil {
			return nil // only when ctx ended
		}
		d.gossip.SetState(state)
		if !task.NextRound(ctx, time.Second) {
			return nil
		}
	}
}
