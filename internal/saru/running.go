package saru

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"

	"saru/internal/daemon/eventlog"
	"saru/internal/daemon/gossip"
	"saru/internal/daemon/metrics"
	"saru/internal/desired"
	"saru/internal/saru/api/remote"
	"saru/internal/saru/fitness/handshake"
	"saru/internal/saru/fitness/lanwatch"
	"saru/internal/saru/fitness/prober"
	"saru/internal/saru/host/daemons"
	"saru/internal/saru/host/floatingip"
	"saru/internal/saru/host/services"
	"saru/internal/saru/lease/engine"
	"saru/internal/saru/lease/transport"
	"saru/internal/saru/programs/notify"
	"saru/internal/saru/settings"
)

var errNoShareConfigured = errors.New("this node has no share: no addresses are configured in [share]")

// A runningShare holds a share's sockets, kernel state and tasks, from one start of the share
// to its stop or restart. It has the parts of every node. Its mode has those that a LAN or routing needs.
type runningShare struct {
	process *process
	share   *share
	log     *slog.Logger
	events  eventlog.Log
	// startSettings holds the settings at the start of the share, and never changes.
	// currentSettings has the addresses that are in force, and the per-service divisions that were
	// derived from IPVS since.
	startSettings   *settings.Share
	currentSettings atomic.Pointer[settings.Share]
	// restartKeys names the reloaded changes that need a restart. It is nil before the first reload.
	restartKeys atomic.Pointer[[]string]
	// handshakes is what the clients have shown. It is never nil.
	handshakes atomic.Pointer[handshake.Findings]

	// Every node has the following parts, even a witness. metricsServer is nil if
	// control.metrics is empty.
	metricsServer  *metrics.Server
	heartbeatPaths []*transport.Path
	engine         *engine.Engine
	gossip         *gossip.Node
	syncdMonitor   *daemons.SyncdMonitor
	checkdMonitor  *daemons.CheckdMonitor
	pinger         *lanwatch.Pinger
	lanWatcher     *lanwatch.Watcher
	notifier       *notify.Notifier
	remoteServer   remote.Server
	queryLimiter   remote.QueryLimiter
	reports        reportExchange
	reconciler     *desired.Reconciler
	addresses      addressChanges

	mode mode

	// fastPath is nil unless share.fast_path is on.
	fastPath *fastPath
	// ownerNetwork is nil unless the addresses are local on the owner only.
	ownerNetwork *floatingip.Keeper
	// servesLeftovers is set until the addresses of a killed keepalived are adopted.
	servesLeftovers atomic.Bool
	// Only a lanShare opens the next two parts. Any node may query them, since nil knows nothing.
	prober *prober.Monitor
	// divisionUpdater is nil unless the plan depends on the services in IPVS.
	divisionUpdater *services.DivisionUpdater
}

// newRunningShare returns a runningShare with the settings of sh. It opens no socket and
// changes nothing in the kernel.
func newRunningShare(sh *share) *runningShare {
	rs := &runningShare{
		process: sh.process, share: sh, log: sh.log, startSettings: sh.settings(),
		reports: reportExchange{fetching: map[string]bool{}, renewalRequests: make(chan struct{}, 1)}, addresses: addressChanges{reloaded: make(chan *settings.Share, 1), fetchRequests: make(chan struct{}, 1)},
	}
	rs.currentSettings.Store(rs.startSettings)
	rs.handshakes.Store(&handshake.Findings{})
	sh.recordHeldAddresses(rs.startSettings.VIPs)
	rs.ownerNetwork = rs.newOwnerNetworkKeeper()
	rs.mode = newMode(rs)
	return rs
}

// loadCurrentSettings returns the share's settings, with the addresses and the per-service
// divisions that are in force now.
func (rs *runningShare) loadCurrentSettings() *settings.Share { return rs.currentSettings.Load() }

// open opens the share's sockets, its mode and its engine. It binds the ports before it
// changes the kernel. When ctx ends, the engine hands this director's buckets to the others.
func (rs *runningShare) open(ctx context.Context) (err error) {
	s := rs.startSettings
	router := rs.process.newRouter(rs.share, rs)
	if s.MetricsAddr != "" {
		if rs.metricsServer, err = metrics.Listen(rs.log, s.MetricsAddr, router.metricsHandler()); err != nil {
			return err
		}
	}
	udp, err := transport.OpenUDP(s.BindAddr, s.Keys)
	if err != nil {
		return err
	}
	rs.heartbeatPaths = append(rs.heartbeatPaths, udp)
	rs.fastPath = openFastPath(rs)
	var c engine.Config
	if ctx, err = rs.mode.open(ctx, &c); err != nil {
		return err
	}
	if err := rs.openEngine(ctx, c); err != nil {
		return err
	}
	rs.holdJoinForTrackers(ctx)
	rs.openDaemonMonitors()
	if rs.pinger, err = lanwatch.OpenPinger(rs.log, s, rs.engine); err != nil {
		return err
	}
	if rs.gossip, err = gossip.Open(rs.log, rs.gossipConfig(), rs.engine); err != nil {
		return err
	}
	rs.lanWatcher = &lanwatch.Watcher{Log: rs.log, Events: &rs.events, Engine: rs.engine, Gossip: rs.gossip, IsSingleMode: s.Mode.HasSingleOwner(), IsFloodMode: s.Mode == settings.ModeFlood}
	rs.notifier = notify.New(rs.log, &rs.events, s, notifyClusterAdapter{rs, ctx})
	rs.notifier.CurrentSettings = rs.loadCurrentSettings
	rs.notifier.AwaitTrackers = func() bool { return rs.engine.AwaitTrackers(ctx) }
	rs.notifier.RoleDelay = rs.engine.RoleDelay
	rs.notifier.KeepsOldRole = rs.servesLeftovers.Load
	rs.notifier.SumWeights = func() int { return rs.process.trackers.Weights(rs.share.id).Sum }
	rs.lanWatcher.HasOwnerProgram = rs.notifier.MayStartServer
	rs.mode.connect()
	rs.remoteServer.Share, rs.remoteServer.Handle = s, rs.handleRemoteRequest
	rs.share.controlHandler.Handler = router.handler()
	return nil
}

// openEngine creates the engine, which gives the share away when leaveCtx ends. c has the mode's fields.
func (rs *runningShare) openEngine(leaveCtx context.Context, c engine.Config) (err error) {
	c.Log, c.Events = rs.log, &rs.events
	c.Settings, c.HeartbeatPaths = rs.loadCurrentSettings(), rs.heartbeatPaths
	c.UseRealtimePriority = true
	// Package foreign lets the director join. It runs wherever there is a share.
	c.HoldsFirstJoin = rs.startSettings.HasShare()
	// The pinger and gossip are opened after the engine, so these cannot be method values.
	c.OnPingNeeded = func(n uint64) { rs.pinger.PingNow(n) }
	c.OnPunctualPeersChanged = func(peers int) { rs.gossip.SetPunctualPeerCount(peers) }
	rs.engine, err = engine.New(leaveCtx, c)
	return err
}

func (rs *runningShare) gossipConfig() gossip.Config {
	s := rs.startSettings
	c := gossip.Config{
		Name: s.NodeName, Cluster: s.ClusterName, Role: s.Role(), Version: rs.process.Version, Weight: s.Weight, AcceptsRequests: true, ShareID: s.ID,
		Bind: s.BindAddr, BindSettingName: "cluster.bind", Seeds: s.JoinAddrs,
		Keys: s.Keys, KeyPurpose: settings.GossipKeyPurpose, PingInterval: s.GossipInterval(),
		KeepsConns: s.KeepsLocalConns(),
	}
	if s.RealServerSide != nil {
		c.InsideMAC = s.RealServerSide.OwnMAC.String()
	}
	if s.Mode.UsesOwnMAC() {
		c.MAC = s.MAC.String()
	}
	return c
}

// close closes the parts that are open, and the share's control socket last.
func (rs *runningShare) close() error {
	var errs []error
	if rs.gossip != nil {
		errs = append(errs, rs.gossip.Close())
	}
	errs = append(errs, rs.mode.close(), rs.fastPath.close())
	if rs.pinger != nil {
		errs = append(errs, rs.pinger.Close())
	}
	for _, p := range rs.heartbeatPaths {
		errs = append(errs, p.Close())
	}
	if rs.engine != nil {
		errs = append(errs, rs.engine.Close())
	}
	if rs.metricsServer != nil {
		errs = append(errs, rs.metricsServer.Close())
	}
	return errors.Join(append(errs, rs.share.closeControlSocket())...)
}
