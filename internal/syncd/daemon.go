package syncd

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sync/errgroup"

	"saru/internal/control"
	"saru/internal/metrics"
	"saru/internal/netif"
	"saru/internal/syncd/deferral"
	"saru/internal/syncd/engine"
	"saru/internal/syncd/settings"
	"saru/internal/syncd/source"
	"saru/internal/task"
	"saru/internal/web"
	"saru/ipvs/firstpacket"
	"saru/syncproto/legacy"
	"saru/syncproto/peer"
)

// Options configure Run. The zero value is valid.
type Options struct {
	// Keep leaves the kernel's sync threads and settings in place at the end.
	Keep bool
	// Opened is called once the kernel is open, before any input from the network is read.
	Opened func()
	// Ready is called once everything works.
	Ready func()

	// Hangup delivers the requests for a reload.
	Hangup <-chan os.Signal
	// Config is the path of the configuration, for reloads.
	Config string
	// Level is the log's level, which the configuration sets.
	Level *slog.LevelVar
	// Debug keeps the configuration from changing Level.
	Debug bool
}

// Run is the daemon. It mirrors until ctx ends, and then restores the kernel unless
// o.Keep is set. It refuses bad input before it touches the kernel.
func Run(ctx context.Context, log *slog.Logger, s *settings.Settings, o Options) (err error) {
	d := &daemon{}
	defer func() { err = errors.Join(err, d.close()) }()
	// The control socket comes first: its owner is the only syncd here.
	if d.control, err = control.Listen("syncd", s.Socket, &d.handler); err != nil {
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return d.control.Run(ctx) })
	g.Go(func() error { return d.run(ctx, log, s, o) })
	return g.Wait()
}

// run waits for the network, and then mirrors until ctx ends.
func (d *daemon) run(ctx context.Context, log *slog.Logger, s *settings.Settings, o Options) error {
	place, err := d.handler.awaitNetwork(ctx, log, s)
	if err != nil {
		if errors.Is(err, ctx.Err()) {
			return nil
		}
		return err
	}
	if err := d.open(log, s, place, o.Keep); err != nil {
		return err
	}
	if o.Opened != nil {
		o.Opened()
	}
	d.handler.engine.Store(new(d.engine.Handler()))
	log.Info("start", "node", s.Name(place.Addr), "group", s.UDP.Group, "peers", s.UDP.Peers)
	r := &reloader{Options: o, log: log, engine: d.engine, current: s}
	r.setLevel(s.Level)
	tasks := []task.Task{d.kernel, d.engine, r}
	if d.deferral != nil {
		tasks = append(tasks, d.deferral.Tasks()...)
	}
	if d.bridge != nil {
		tasks = append(tasks, d.bridge)
	}
	if d.metrics != nil {
		tasks = append(tasks, d.metrics)
	}
	tasks = append(tasks, task.Func{Name: "watchdog", Do: func(ctx context.Context) error { return feedWatchdog(ctx, log, d.engine) }})
	err = task.Run(ctx, o.Ready, tasks...)
	notifySystemd(log, stateStopping)
	log.Info("stop", "err", err)
	return err
}

// A daemon holds the resources that Run opened.
type daemon struct {
	handler  startupHandler
	control  *web.Server
	udp      *peer.UDP
	metrics  *metrics.Server
	kernel   *source.Switch
	engine   *engine.Engine
	legacy   *legacy.Link
	bridge   *engine.Bridge
	deferral *deferral.Deferral
}

// open opens everything, the kernel last.
func (d *daemon) open(log *slog.Logger, s *settings.Settings, place netif.Location, keep bool) (err error) {
	s.UDP.Log = log
	if d.udp, err = peer.NewUDP(s.UDP); err != nil {
		return err
	}
	d.engine = engine.New(engine.Config{Node: s.Name(place.Addr), Keys: s.Keys, Transport: d.udp, Log: log, Limit: s.Limit, Saru: s.Saru, Datagram: datagramSizeFor(place.MTU, d.udp.Headers())})
	d.engine.SetFilter(s.Filter)
	if err := d.openLegacy(log, s.Legacy); err != nil {
		return err
	}
	if s.Metrics != "" {
		if d.metrics, err = metrics.Listen(log, s.Metrics, metrics.Handler("syncd", d.scrape)); err != nil {
			return err
		}
	}
	// The state file is named after the socket, so each syncd has its own.
	state := filepath.Clean(strings.TrimSuffix(s.Socket, ".sock") + ".tap.json")
	if d.kernel, err = source.Open(log, s.Source, state, keep, d.engine); err != nil {
		return err
	}
	d.engine.SetKernel(d.kernel)
	if s.Defer > 0 {
		d.deferral, err = d.engine.DeferFirstPackets(s.Defer, d.kernel.ReportsFirstPackets)
		return err
	}
	if err := firstpacket.Clean(); err != nil {
		log.Debug("cannot remove the defer table of an earlier run", "err", err)
	}
	return nil
}

// openLegacy joins directors that speak the kernel's own sync protocol.
func (d *daemon) openLegacy(log *slog.Logger, s *settings.Legacy) (err error) {
	if s == nil {
		return nil
	}
	d.bridge = engine.NewBridge(d.engine, *s)
	d.legacy, err = legacy.Open(legacy.Config{
		Interface: s.Interface, Group: s.Group, Ports: s.Ports, SyncID: s.SyncID, Version: s.Version, Log: log, Deliver: d.bridge.Receive,
	})
	d.bridge.SetLink(d.legacy)
	return err
}

func (d *daemon) close() error {
	var errs []error
	if d.deferral != nil {
		errs = append(errs, d.deferral.Close())
	}
	if d.kernel != nil {
		errs = append(errs, d.kernel.Close())
	}
	if d.legacy != nil {
		errs = append(errs, d.legacy.Close())
	}
	if d.udp != nil {
		errs = append(errs, d.udp.Close())
	}
	if d.metrics != nil {
		errs = append(errs, d.metrics.Close())
	}
	if d.control != nil {
		errs = append(errs, d.control.Close())
	}
	return errors.Join(errs...)
}

// datagramSizeFor returns the largest UDP payload that fits mtu. For an mtu of 0 it
// returns 0, which selects the session's default. The session sends smaller
// datagrams if peers need them.
func datagramSizeFor(mtu, headers int) int {
	if mtu == 0 {
		return 0
	}
	return max(peer.MinDatagram, min(mtu-headers, peer.MaxDatagram))
}

// scrape exports the status as metrics, and how often unauthenticated senders hit a limit.
// docs/reference.md lists each limit, and limits_test.go checks that list. Discards are
// already counted in drops_total.
func (d *daemon) scrape(s *metrics.Sink) error {
	connections, requests := d.metrics.LimitCounts()
	for limit, n := range map[string]uint64{
		"metrics_connections": connections,
		"metrics_requests":    requests,
		"start_delay":         d.engine.DelayedStarts(),
	} {
		s.Counter("limited_total", "Times that strangers met a limit.", n, "limit", limit)
	}
	return d.engine.Scrape(s)
}
