package checkd

import (
	"cmp"
	"context"
	"log/slog"
	"os"
	"strings"
	"time"

	"saru/health/checker"
	"saru/internal/checkd/alert"
	"saru/internal/checkd/cluster"
	"saru/internal/checkd/loader"
	"saru/internal/checkd/writer"
	"saru/internal/control"
	"saru/internal/metrics"
	"saru/internal/natports"
	"saru/internal/task"
	"saru/internal/web"
)

// Options configure Run.
type Options struct {
	Config  string // the file, in any format
	Loader  loader.Loader
	Version string

	// The rest is optional.
	Socket string           // overrules control.socket
	Kernel writer.Kernel    // replaces this machine's IPVS
	Hangup <-chan os.Signal // requests a reload
	Ready  func()           // called once the table is in the kernel
}

type daemon struct {
	Options
	started   time.Time
	events    *events
	state     *stateFile
	results   results
	shortages shortages

	scheduler   *checker.Scheduler
	node        *cluster.Node
	alerts      *alert.Sender
	keeper      *keeper
	reloader    *reloader
	maintenance *maintenance
	follower    *follower
	hosts       *hostWatch
}

// Run is the daemon. It refuses bad input before it changes the kernel.
func Run(ctx context.Context, log *slog.Logger, o Options) error {
	d := &daemon{Options: o, started: time.Now(), events: &events{log: log}}
	d.reloader = newReloader(d)
	conf, err := d.reloader.source.load(ctx)
	if err != nil {
		return err
	}
	// The control socket comes first: its owner is the only writer of the state file.
	socket := cmp.Or(o.Socket, conf.Socket)
	var routes web.DeferredHandler
	server, err := control.Listen("checkd", socket, &routes)
	if err != nil {
		return err
	}
	defer server.Close()
	d.state = openState(strings.TrimSuffix(socket, ".sock")+".state.json", d.events)
	if d.Kernel == nil {
		client, err := dial()
		if err != nil {
			return err
		}
		defer client.Close()
		d.Kernel = writer.System{Client: client}
	}
	d.scheduler = checker.NewScheduler(func(r checker.Result) {
		d.node.Report(r)
		d.results.add(&r)
		if r.Shortage != "" {
			if line := d.shortages.add(&r, time.Now()); line != "" {
				d.events.warn(kindCheck, "%s", line)
			}
		}
	})
	d.node, err = cluster.Open(ctx, cluster.Options{
		Log: log, Settings: conf.Cluster, Version: o.Version, Checker: d.scheduler,
		Orders: d.state.get().Orders, AgentFlags: d.state.get().Words, CountConns: d.countForPeer,
	})
	if err != nil {
		return err
	}
	defer d.node.Close()
	d.alerts = alert.New(log, d.node)
	d.maintenance = &maintenance{d: d}
	d.follower, d.hosts = newFollower(d), &hostWatch{d: d}
	d.keeper = newKeeper(d.Kernel, d.node, d.state, d.events, d.prepareTable, d.alerts.Wake)
	if o.Kernel == nil {
		d.keeper.portsFile = natports.File(natports.Dir, socket)
	}
	routes.Handler = d.routes()
	return d.run(ctx, conf, server)
}

func (d *daemon) run(ctx context.Context, conf *loader.Result, server task.Task) error {
	d.follower.prefetch(ctx, conf.Settings)
	if err := d.reloader.apply(conf); err != nil {
		return err
	}
	tasks := []task.Task{
		server, d.node, d.keeper,
		task.Func{Name: "endpoints", Do: d.follower.follow},
		d.afterTable("lookups", d.follower.ask),
		d.afterTable("hosts", d.hosts.run),
		d.afterTable("alerts", d.alerts.Run),
		d.afterTable("checks", d.scheduler.Run),
		d.afterTable("audit", d.keeper.auditEverySecond),
		d.afterTable("reload", d.reloader.run),
		d.afterTable("maintenance", d.maintenance.run),
		d.afterTable("watchdog", d.feedWatchdog),
	}
	if at := conf.Metrics; at != "" {
		m, err := metrics.Listen(d.events.log, at, metrics.Handler("checkd", d.scrape))
		if err != nil {
			return err
		}
		defer m.Close()
		tasks = append(tasks, m)
	}
	err := task.Run(ctx, d.Ready, tasks...)
	d.events.log.Info("stop; the table stays in the kernel", "err", err)
	return err
}

// prepareTable runs when the peers' records are here, and before the first table is written.
func (d *daemon) prepareTable(ctx context.Context) {
	d.follower.update()
	d.maintenance.begin(ctx)
}

// afterTable returns a task that begins when the first table is in the kernel.
func (d *daemon) afterTable(name string, run func(context.Context) error) task.Task {
	return task.Func{Name: name, Do: func(ctx context.Context) error {
		if !task.Await(ctx, d.keeper.Ready()) {
			return nil
		}
		return run(ctx)
	}}
}
