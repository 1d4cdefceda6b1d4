package checkd

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"os"
	"strings"
	"time"

	"saru/health/checker"
	"saru/internal/base/task"
	"saru/internal/checkd/alert"
	"saru/internal/checkd/cluster"
	"saru/internal/checkd/loader"
	"saru/internal/checkd/preflight"
	"saru/internal/checkd/writer"
	"saru/internal/daemon/control"
	"saru/internal/daemon/filewatch"
	"saru/internal/daemon/metrics"
	"saru/internal/interdaemon/inherit"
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

// A daemon holds the parts of a running checkd.
type daemon struct {
	Options
	startedAt    time.Time
	events       *eventLogger
	state        *stateFile
	checkResults resultLog
	shortages    shortageTracker

	checkScheduler *checker.Scheduler
	node           *cluster.Node
	alerts         *alert.Sender
	tableKeeper    *tableKeeper
	reloader       *reloader
	maintenance    *maintenanceWatcher
	dns            *dnsUpdater
	hostWatcher    *hostWatcher
	files          *filewatch.Watcher
	metricsServer  *metrics.Server
	// endStart ends the keep-alives that systemd gets before the first table.
	endStart func()
}

// Run is the daemon. It refuses bad input before it changes the kernel.
func Run(ctx context.Context, log *slog.Logger, o Options) error {
	defer task.BeforeAbort(log, seal.RetireProcess)()
	for {
		err := runOnce(ctx, log, o)
		if !errors.Is(err, seal.ErrRestored) {
			return err
		}
		log.Warn("starting anew", "why", seal.ErrRestored)
	}
}

func runOnce(ctx context.Context, log *slog.Logger, o Options) error {
	d := &daemon{Options: o, startedAt: time.Now(), events: &eventLogger{log: log}}
	d.files = filewatch.New(log, o.ConfigPath, d.validateFiles)
	startFiles := filewatch.Stamps{}
	startFiles.Add(inherit.PathBeside(o.ConfigPath))
	d.reloader = newReloader(d)
	conf, err := d.awaitNetwork(ctx)
	if err != nil {
		return err
	}
	d.endStart = task.FeedWatchdogWhileStarting(ctx, log)
	defer d.endStart()
	maps.Copy(startFiles, d.reloader.source.loadedFiles)
	// The control socket comes first: its owner is the only writer of the state file.
	socket := cmp.Or(o.SocketPath, conf.SocketPath)
	var routes control.LateBoundHandler
	server, err := control.Listen("checkd", socket, &routes)
	if err != nil {
		return err
	}
	defer server.Close()
	d.state = openStateFile(strings.TrimSuffix(socket, ".sock")+".state.json", d.events)
	if err := d.state.refuseIncomplete(conf); err != nil {
		return err
	}
	if d.Kernel == nil {
		client, err := preflight.DialIPVS()
		if err != nil {
			return err
		}
		defer client.Close()
		d.Kernel = writer.System{Client: client}
	}
	d.checkScheduler = checker.NewScheduler(func(r checker.Result) {
		d.node.ReportResult(r)
		d.checkResults.add(&r)
		if r.Shortage != "" {
			if line := d.shortages.recordRun(&r, time.Now()); line != "" {
				d.events.warn(eventKindCheck, "%s", line)
			}
		}
	})
	d.node, err = cluster.Open(ctx, cluster.Options{
		Log: log, Settings: conf.Cluster, Version: o.Version, Checker: d.checkScheduler,
		SavedOrders: d.state.get().Orders, SavedAgentFlags: d.state.get().AgentFlags, SavedChoices: d.state.get().Choices,
		CountConns: d.countConnsForPeer,
	})
	if err != nil {
		return err
	}
	defer d.node.Close()
	d.alerts = alert.New(log, d.node)
	d.maintenance = &maintenanceWatcher{daemon: d}
	d.dns, d.hostWatcher = newDNSUpdater(d), &hostWatcher{daemon: d}
	d.tableKeeper = newTableKeeper(d.Kernel, d.node, d.state, d.events, d.prepareFirstTable, d.alerts.Wake)
	if o.Kernel == nil {
		d.tableKeeper.natPortsFile = natports.FilePath(natports.Dir, socket)
		d.tableKeeper.sysctls.Dir = strings.TrimSuffix(socket, ".sock") + ".sysctls"
	}
	routes.Handler = d.routes()
	return d.run(ctx, conf, startFiles, server)
}

func (d *daemon) run(ctx context.Context, conf *loader.LoadedConfig, startFiles filewatch.Stamps, server task.Task) error {
	d.dns.prefetchNewNames(ctx, conf.Settings)
	if err := d.reloader.apply(conf); err != nil {
		return err
	}
	tasks := []task.Task{
		server, d.node, d.tableKeeper,
		task.Func{Name: "endpoints", Do: d.dns.runUpdates},
		d.taskAfterFirstTable("lookups", d.dns.runLookups),
		d.taskAfterFirstTable("hosts", d.hostWatcher.run),
		d.taskAfterFirstTable("alerts", d.alerts.Run),
		d.taskAfterFirstTable("checks", d.checkScheduler.Run),
		d.taskAfterFirstTable("audit", d.tableKeeper.auditEverySecond),
		d.taskAfterFirstTable("reload", d.reloader.run),
		d.taskAfterFirstTable("files", func(ctx context.Context) error { return d.files.Run(ctx, startFiles) }),
		d.taskAfterFirstTable("maintenance", d.maintenance.run),
		d.taskAfterFirstTable("watchdog", d.feedWatchdog),
	}
	metricsAddr, err := conf.ResolveMetricsAddr(ctx)
	if err != nil {
		return err
	}
	if d.metricsServer, err = metrics.Listen(d.events.log, metricsAddr, metrics.Handler("checkd", d.collectMetrics)); err != nil {
		return err
	}
	defer d.metricsServer.Close()
	err = task.Run(ctx, d.OnReady, append(tasks, d.metricsServer)...)
	d.events.log.Info("stop; the table stays in the kernel", "err", err)
	return err
}

// prepareFirstTable applies the servers from DNS that the peers share, and the drains from
// maintenance_dir. It runs when the peers' records have arrived, and before the first table is
// written.
func (d *daemon) prepareFirstTable(ctx context.Context) {
	d.dns.applySharedEndpoints()
	d.maintenance.start(ctx)
}

// taskAfterFirstTable returns a task that begins when the first table is in the kernel.
func (d *daemon) taskAfterFirstTable(name string, run func(context.Context) error) task.Task {
	return task.Func{Name: name, Do: func(ctx context.Context) error {
		if !task.Await(ctx, d.tableKeeper.Ready()) {
			return nil
		}
		return run(ctx)
	}}
}

// feedWatchdog sends systemd the status and keep-alives. The status takes every lock
// that a verdict needs, so a stuck daemon falls silent and is restarted.
func (d *daemon) feedWatchdog(ctx context.Context) error {
	d.endStart()
	watchdog, _ := task.NewWatchdog(d.events.log) // Malformed settings leave the watchdog off.
	return watchdog.FeedWithStatus(ctx, func() (string, bool) { return d.status(false).Totals.Summary(), true })
}
