package syncd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"saru/internal/base/task"
	"saru/internal/daemon/control"
	"saru/internal/daemon/filewatch"
	"saru/internal/daemon/metrics"
	"saru/internal/kernel/conntrack"
	"saru/internal/kernel/sysctl"
	"saru/internal/netif"
	"saru/internal/seal"
	"saru/internal/syncd/deferral"
	"saru/internal/syncd/engine"
	"saru/internal/syncd/settings"
	"saru/internal/syncd/source"
	"saru/ipvs/firstpacket"
	"saru/syncproto/legacy"
	"saru/syncproto/peer"
)

// Options configure Run. The zero value is valid.
type Options struct {
	// KeepKernelState leaves the kernel's sync threads and settings in place at the end.
	KeepKernelState bool
	// Kernel, if set, is used instead of this machine's IPVS.
	Kernel source.Kernel
	// OnKernelOpened is called once syncd has opened its access to IPVS, before any input from
	// the network is read.
	OnKernelOpened func()
	// OnReady is called once all of the daemon's tasks have started.
	OnReady func()

	// ReloadSignals delivers the requests for a reload.
	ReloadSignals <-chan os.Signal
	// ConfigPath is the path of the configuration, for reloads.
	ConfigPath string
	// LogLevel is the log's level, which the configuration sets.
	LogLevel *slog.LevelVar
	// ForceDebug keeps the configuration file from changing LogLevel, as the flag --debug
	// asks.
	ForceDebug bool
}

// Run is the daemon. It mirrors until ctx ends, hands over, and restores the kernel unless
// o.KeepKernelState is set. It refuses bad input before it touches the kernel.
func Run(ctx context.Context, log *slog.Logger, s *settings.Settings, o Options) (err error) {
	d := &daemon{controlHandler: startupHandler{reloadCalls: make(chan reloadCall)}}
	d.files = filewatch.New(log, o.ConfigPath, o.validateFiles)
	defer task.HandleAbort(log, d.prepareForAbort)()
	defer func() {
		entriesAreGone := time.After(engine.DeletionTime)
		err = errors.Join(err, d.close())
		if errors.Is(err, seal.ErrRestored) {
			<-entriesAreGone
		}
	}()
	// Open the control socket first. Only one process can hold it, so a second syncd stops
	// here, before it touches the kernel.
	if d.controlServer, err = control.Listen("syncd", s.ControlSocket, &d.controlHandler); err != nil {
		return err
	}
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	g, running := errgroup.WithContext(running)
	g.Go(func() error { return d.controlServer.Run(running) })
	g.Go(func() error { return d.files.Run(running, nil) })
	g.Go(func() error { return d.run(running, log, s, o) })
	// The handover needs all tasks. The handler is published once d.engine is complete.
	if task.Await(running, ctx.Done()) && d.controlHandler.engineHandler.Load() != nil {
		d.engine.HandOverBeforeStop(running)
	}
	stop()
	return g.Wait()
}

// run waits for the network, and then mirrors until ctx ends.
func (d *daemon) run(ctx context.Context, log *slog.Logger, s *settings.Settings, o Options) error {
	place, err := d.controlHandler.awaitNetwork(ctx, log, s, o)
	if err != nil {
		if errors.Is(err, ctx.Err()) {
			return nil
		}
		return err
	}
	endStart := task.FeedWatchdogWhileStarting(ctx, log)
	defer endStart()
	if err := d.open(log, s, place, o); err != nil {
		return err
	}
	if o.OnKernelOpened != nil {
		o.OnKernelOpened()
	}
	log.Info("start", "node", s.NodeName(place.Addr), "group", s.UDP.Group, "peers", s.UDP.Peers)
	r := &reloader{Options: o, log: log, engine: d.engine, files: d.files, setPeers: d.setPeers, calls: d.controlHandler.reloadCalls, current: s}
	r.moveMetrics = func(next *settings.Settings) { d.metricsServer.SetAddress(next.ResolveMetricsAddr(place.Addr)) }
	r.recordLoadedFile(s)
	d.controlHandler.engineHandler.Store(new(r.addRoutes(d.engine.Handler())))
	r.setLogLevel(s.LogLevel)
	var tasks []task.Task
	if d.kernel != nil {
		tasks = append(tasks, d.kernel)
	}
	tasks = append(tasks, d.engine, r)
	if d.deferral != nil {
		tasks = append(tasks, d.deferral.Tasks()...)
	}
	if d.legacyBridge != nil {
		tasks = append(tasks, d.legacyBridge)
	}
	tasks = append(tasks, d.metricsServer, task.Func{Name: "watchdog", Do: func(ctx context.Context) error { return feedWatchdog(ctx, log, d.engine) }})
	endStart()
	err = task.Run(ctx, o.OnReady, tasks...)
	notifySystemd(log, systemdStateStopping)
	log.Info("stop", "err", err)
	return err
}

// A daemon holds the resources that Run opened.
type daemon struct {
	controlHandler startupHandler
	controlServer  *control.Server
	files          *filewatch.Watcher
	peerTransport  *peer.UDP
	ownAddr        netip.AddrPort
	metricsServer  *metrics.Server
	kernel         *source.Switch
	engine         *engine.Engine
	legacyLink     *legacy.Link
	legacyBridge   *engine.LegacyBridge
	deferral       *deferral.Deferral
	// conntrack and sysctls are nil without full NAT.
	conntrack *conntrack.Table
	sysctls   *sysctl.Claims
}

// open opens the peers' sockets, the engine, the legacy link and the metrics server, and IPVS
// last, so that bad settings never change the kernel.
func (d *daemon) open(log *slog.Logger, s *settings.Settings, place netif.Location, o Options) (err error) {
	s.UDP.Log, d.ownAddr = log, netip.AddrPortFrom(place.Addr, s.UDP.Group.Port())
	if d.peerTransport, err = peer.NewUDP(s.UDP); err != nil {
		return err
	}
	d.engine = engine.New(engine.Config{NodeName: s.NodeName(place.Addr), Keys: s.Keys, Transport: d.peerTransport, Log: log, MaxEntries: s.MirrorLimit, SaruSocket: s.SaruSocket, RoutedFile: routedFileOf(s), DatagramSize: datagramSizeFor(place.MTU, d.peerTransport.Headers())})
	d.engine.SetFileWatcher(d.files)
	d.engine.SetFilter(s.Filter)
	d.engine.SetMaxDelay(s.MaxDelay)
	d.listPeers(&s.UDP)
	if err := d.openLegacy(log, s.Legacy, newLegacyMark(s, s.NodeName(place.Addr))); err != nil {
		return err
	}
	if d.metricsServer, err = metrics.Listen(log, s.ResolveMetricsAddr(place.Addr), metrics.Handler("syncd", d.writeMetrics)); err != nil {
		return err
	}
	if o.Kernel != nil {
		d.engine.SetKernel(o.Kernel)
		return nil
	}
	if s.HasFullNAT {
		if d.conntrack, err = conntrack.Open(); err != nil {
			return err
		}
		d.engine.MirrorTranslations(d.conntrack)
	}
	// The state file is named after the socket, so each syncd has its own.
	state := filepath.Clean(strings.TrimSuffix(s.ControlSocket, ".sock") + ".tap.json")
	if d.kernel, err = source.Open(log, s.KernelSource, state, o.KeepKernelState, d.engine); err != nil {
		return err
	}
	d.engine.SetKernel(d.kernel)
	if s.HasFullNAT {
		// IPVS reads this sysctl when it creates an entry, and syncd injects while saru is stopped.
		d.sysctls = &sysctl.Claims{Dir: s.SysctlClaimsDir}
		if err := d.sysctls.Set(sysctl.IPVSConntrack, "1"); err != nil {
			return fmt.Errorf("share.full_nat: %w", err)
		}
	}
	if s.MaxFirstPacketDelay > 0 {
		d.deferral, err = d.engine.DeferFirstPackets(s.MaxFirstPacketDelay, d.kernel.ReportsFirstPackets)
		return err
	}
	if err := firstpacket.Clean(); err != nil {
		log.Debug("cannot remove the defer table of an earlier run", "err", err)
	}
	return nil
}

// routedFileOf returns the path of the file that keeps saru's routed addresses, or "" if syncd
// does not ask saru.
func routedFileOf(s *settings.Settings) string {
	if s.SaruSocket == "" {
		return ""
	}
	return filepath.Clean(strings.TrimSuffix(s.ControlSocket, ".sock") + ".routed.json")
}

// setPeers applies the peers of cfg, and reports whether that works without a restart.
func (d *daemon) setPeers(cfg *peer.UDPConfig) bool {
	if !d.peerTransport.SetPeersFrom(cfg.OwnAddrs, cfg.Peers) {
		return false
	}
	d.listPeers(cfg)
	return true
}

// listPeers tells the engine which peers to expect. sync.peers may be the same on all directors,
// and so include this one.
func (d *daemon) listPeers(cfg *peer.UDPConfig) {
	own := netip.AddrPortFrom(d.ownAddr.Addr().WithZone(""), d.ownAddr.Port())
	d.engine.SetListedPeers(slices.DeleteFunc(slices.Clone(cfg.Peers), func(p netip.AddrPort) bool {
		return netip.AddrPortFrom(p.Addr().WithZone(""), p.Port()) == own
	}))
}

// openLegacy joins directors that speak the kernel's own sync protocol.
func (d *daemon) openLegacy(log *slog.Logger, s *settings.Legacy, mark legacyMark) error {
	if s == nil {
		return nil
	}
	d.legacyBridge = engine.NewLegacyBridge(d.engine, *s)
	d.legacyLink = legacy.New(legacy.Config{
		Interface: s.Interface, Group: s.Group, Ports: s.PortCount, SyncID: s.SyncID, Version: s.ProtocolVersion, Log: log, Deliver: d.legacyBridge.Receive,
	})
	return d.legacyBridge.SetLink(d.legacyLink, mark)
}

func (d *daemon) close() error {
	var errs []error
	if d.deferral != nil {
		errs = append(errs, d.deferral.Close())
	}
	if d.kernel != nil {
		errs = append(errs, d.kernel.Close())
	}
	if d.conntrack != nil {
		errs = append(errs, d.conntrack.Close())
	}
	if d.sysctls != nil {
		errs = append(errs, d.sysctls.Release())
	}
	if d.legacyLink != nil {
		errs = append(errs, d.legacyLink.Close())
	}
	if d.peerTransport != nil {
		errs = append(errs, d.peerTransport.Close())
	}
	if d.metricsServer != nil {
		errs = append(errs, d.metricsServer.Close())
	}
	if d.controlServer != nil {
		errs = append(errs, d.controlServer.Close())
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

// writeMetrics exports the status as metrics, and how often unauthenticated senders hit a
// limit. docs/internals/strangers.md lists each limit, and limits_test.go checks that list. Discards are
// already counted in drops_total.
func (d *daemon) writeMetrics(s *metrics.Sink) error {
	connections, requests := d.metricsServer.LimitHitCounts()
	for limit, n := range map[string]uint64{
		"metrics_connections": connections,
		"metrics_requests":    requests,
		"start_delay":         d.engine.UnansweringPeersAtStart(),
	} {
		s.Counter("limited_total", "Times that strangers met a limit.", n, "limit", limit)
	}
	return d.engine.Scrape(s)
}
