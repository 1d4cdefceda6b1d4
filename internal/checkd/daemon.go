package checkd

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"os"
	"strings"
	"time"

	"saru/health"
	"saru/health/checker"
	"saru/internal/base/task"
	"saru/internal/checkd/alert"
	"saru/internal/checkd/cluster"
	"saru/internal/checkd/discovery"
	"saru/internal/checkd/events"
	"saru/internal/checkd/loader"
	"saru/internal/checkd/maintenance"
	"saru/internal/checkd/preflight"
	"saru/internal/checkd/reload"
	"saru/internal/checkd/results"
	"saru/internal/checkd/routes"
	"saru/internal/checkd/settings/active"
	"saru/internal/checkd/state"
	"saru/internal/checkd/status"
	"saru/internal/checkd/table"
	"saru/internal/checkd/writer"
	"saru/internal/daemon/control"
	"saru/internal/daemon/filewatch"
	"saru/internal/daemon/metrics"
	"saru/internal/interdaemon/natports"
	"saru/internal/seal"
)

// Options configure Run.
type Options struct {
	// ConfigPath is the path of the configuration file, in any format.
	ConfigPath string
	Loader     loader.Loader
	Version    string

	// The remaining fields are optional.
	SocketPath string
	// Kernel, if set, is used instead of this machine's IPVS.
	Kernel writer.Kernel
	// ReloadSignals requests a reload.
	ReloadSignals <-chan os.Signal
	// OnReady is called once the table is in the kernel.
	OnReady func()
}

// Run is the daemon. It refuses bad input before it changes the kernel.
func Run(ctx context.Context, log *slog.Logger, o Options) error {
	defer task.HandleAbort(log, nil)()
	for {
		err := runOnce(ctx, log, o)
		if !errors.Is(err, seal.ErrRestored) {
			return err
		}
		log.Warn("starting anew", "why", seal.ErrRestored)
	}
}

// A daemon holds what the parts are made from.
type daemon struct {
	Options
	startedAt time.Time
	source    *reload.Source
	events    *events.Log
	state     *state.File
	// endStart ends the keep-alives that systemd gets before the first table.
	endStart func()
}

// runOnce reads the configuration, takes the control socket, and runs the parts.
func runOnce(ctx context.Context, log *slog.Logger, o Options) error {
	d := &daemon{Options: o, startedAt: time.Now(), source: reload.NewSource(o.ConfigPath, o.Loader), events: &events.Log{Logger: log}}
	conf, err := d.source.AwaitNetwork(ctx, log, o.SocketPath)
	if err != nil {
		return err
	}
	d.endStart = task.FeedWatchdogWhileStarting(ctx, log)
	defer d.endStart()
	// The control socket comes first: its owner is the only writer of the state file.
	d.SocketPath = cmp.Or(o.SocketPath, conf.SocketPath)
	var handler control.LateBoundHandler
	server, err := control.Listen("checkd", d.SocketPath, &handler)
	if err != nil {
		return err
	}
	defer server.Close()
	d.state = state.Open(d.pathBesideSocket(".state.json"), d.events)
	if err := d.state.RefuseIncomplete(conf); err != nil {
		return err
	}
	return d.runParts(ctx, conf, server, &handler)
}

func (d *daemon) pathBesideSocket(suffix string) string {
	return strings.TrimSuffix(d.SocketPath, ".sock") + suffix
}

// runParts makes each part from those before it, and runs them until ctx ends or one fails.
func (d *daemon) runParts(ctx context.Context, conf *loader.LoadedConfig, server task.Task, handler *control.LateBoundHandler) error {
	log := d.events.Logger
	kernel, natPortsFile := d.Kernel, ""
	if kernel == nil {
		client, err := preflight.DialIPVS()
		if err != nil {
			return err
		}
		defer client.Close()
		kernel = writer.System{Client: client}
		natPortsFile = natports.FilePath(natports.Dir, d.SocketPath)
	}

	// Two earlier parts call these, but only once they run.
	var node *cluster.Node
	var reporter *status.Reporter

	resultLog := new(results.Log)
	scheduler := checker.NewScheduler(func(r checker.Result) {
		node.ReportResult(r)
		resultLog.Add(&r)
		if r.Shortage != "" {
			if line := resultLog.Shortages.RecordRun(&r, time.Now()); line != "" {
				d.events.Warnf(events.KindCheck, "%s", line)
			}
		}
	})
	saved := d.state.Get()
	node, err := cluster.Open(ctx, cluster.Options{
		Log: log, Settings: conf.Cluster, Version: d.Version, Checker: scheduler,
		SavedOrders: saved.Orders, SavedAgentFlags: saved.AgentFlags, SavedChoices: saved.Choices,
		CountConns: func(ctx context.Context, s health.Selector) cluster.ConnCount {
			return reporter.CountConnsForPeer(ctx, s)
		},
	})
	if err != nil {
		return err
	}
	defer node.Close()
	alerts := alert.New(log, node)
	keeper := table.NewKeeper(table.Parts{
		Kernel: kernel, Node: node, State: d.state, Events: d.events, AfterWrite: alerts.Wake, NATPortsFile: natPortsFile,
	})
	config := &active.Holder{Resolver: d.Loader.Resolver}
	drains := &maintenance.Watcher{Config: config, Node: node, State: d.state, Events: d.events}
	hosts := &discovery.HostWatcher{Config: config, Events: d.events}
	dns := discovery.NewUpdater(discovery.Parts{
		Config: config, Node: node, State: d.state, Events: d.events, Table: keeper, Maintenance: drains, Results: resultLog, Alerts: alerts,
	})
	startFiles := d.source.LoadedFiles
	files := filewatch.New(log, d.ConfigPath, func(ctx context.Context, read filewatch.Stamps) error {
		return reload.NewSource(d.ConfigPath, d.Loader).Validate(ctx, d.state, read)
	})
	reporter = &status.Reporter{
		StartedAt: d.startedAt, Config: config, Node: node, Table: keeper, Results: resultLog, Alerts: alerts, Discovery: dns, Hosts: hosts, Files: files,
	}
	metricsAddr, err := conf.ResolveMetricsAddr(ctx)
	if err != nil {
		return err
	}
	metricsServer, err := metrics.Listen(log, metricsAddr, metrics.Handler("checkd", reporter.CollectMetrics))
	if err != nil {
		return err
	}
	defer metricsServer.Close()
	reloader := reload.New(reload.Parts{
		Source: d.source, Config: config, Node: node, State: d.state, Events: d.events, Discovery: dns, Scheduler: scheduler,
		Shortages: &resultLog.Shortages, Alerts: alerts, Files: files, Metrics: metricsServer, Signals: d.ReloadSignals,
	})
	handler.Handler = (&routes.Server{Config: config, Node: node, Events: d.events, Table: keeper, Reporter: reporter, Reloader: reloader}).Handler()

	if err := reloader.Start(ctx, conf); err != nil {
		return err
	}
	afterFirstTable := func(name string, run func(context.Context) error) task.Task {
		return task.Func{Name: name, Do: func(ctx context.Context) error {
			if !task.Await(ctx, keeper.Ready()) {
				return nil
			}
			return run(ctx)
		}}
	}
	err = task.Run(ctx, d.OnReady,
		server, node, tableTask{keeper, dns, drains},
		task.Func{Name: "endpoints", Do: dns.RunUpdates},
		afterFirstTable("lookups", dns.RunLookups),
		afterFirstTable("hosts", hosts.Run),
		afterFirstTable("alerts", alerts.Run),
		afterFirstTable("checks", scheduler.Run),
		afterFirstTable("audit", keeper.AuditEverySecond),
		afterFirstTable("reload", reloader.Run),
		afterFirstTable("files", func(ctx context.Context) error { return files.Run(ctx, startFiles) }),
		afterFirstTable("maintenance", drains.Run),
		afterFirstTable("watchdog", func(ctx context.Context) error { return d.feedWatchdog(ctx, reporter) }),
		metricsServer)
	log.Info("stop; the table stays in the kernel", "err", err)
	return err
}

// A tableTask holds the first table back until it has the peers' verdicts, the servers from DNS that
// the peers share, and the drains from maintenance_dir.
type tableTask struct {
	*table.Keeper
	dns    *discovery.Updater
	drains *maintenance.Watcher
}

func (t tableTask) Run(ctx context.Context) error {
	if !task.Await(ctx, t.Node.Ready()) {
		return nil
	}
	t.dns.ApplySharedEndpoints()
	t.drains.Start(ctx)
	return t.Keeper.Run(ctx)
}

// feedWatchdog sends systemd the status and keep-alives. The status takes every lock
// that a verdict needs, so a stuck daemon falls silent and is restarted.
func (d *daemon) feedWatchdog(ctx context.Context, reporter *status.Reporter) error {
	d.endStart()
	watchdog, _ := task.NewWatchdog(d.events.Logger) // Malformed settings leave the watchdog off.
	return watchdog.FeedWithStatus(ctx, func() (string, bool) { return reporter.Status(false).Totals.Summary(), true })
}
