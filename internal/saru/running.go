package saru

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"saru/internal/config"
	"saru/internal/daemon/eventlog"
	"saru/internal/daemon/gossip"
	"saru/internal/daemon/metrics"
	"saru/internal/desired"
	"saru/internal/saru/engine"
	"saru/internal/saru/lanwatch"
	"saru/internal/saru/linkcheck"
	"saru/internal/saru/local"
	"saru/internal/saru/notify"
	"saru/internal/saru/ownernet"
	"saru/internal/saru/prober"
	"saru/internal/saru/remote"
	"saru/internal/saru/services"
	"saru/internal/saru/settings"
	"saru/internal/saru/transport"
	"saru/membership"
	"saru/partition"
	"saru/partition/bpf"
	"saru/partition/lan"
)

var errNoShareConfigured = errors.New("this node has no share: no addresses are configured in [share]")

// A runningShare holds a share's sockets, kernel state and tasks, from one start of the share
// to its stop or restart.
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
	// startedAt is when the share began to run, and so to listen to its peers.
	startedAt time.Time
	// announceRequests gets a value to start a series of ARP announcements of the virtual
	// addresses.
	announceRequests chan struct{}
	// restartRequests receives the reason why the share must restart.
	restartRequests chan error

	// Every node has the following parts, even a witness. metricsServer is nil if
	// control.metrics is empty.
	metricsServer  *metrics.Server
	heartbeatPaths []*transport.Path
	engine         *engine.Engine
	gossip         *gossip.Node
	syncdMonitor   *local.SyncdMonitor
	checkdMonitor  *local.CheckdMonitor
	pinger         *lanwatch.Pinger
	lanWatcher     *lanwatch.Watcher
	notifier       *notify.Notifier
	remoteServer   remote.Server
	queryLimiter   remote.QueryLimiter
	reports        reportExchange
	reconciler     *desired.Reconciler
	addresses      addressChanges

	// routed is the mode of a director in mode routed, which has none of the other parts below.
	routed *routedMode
	// stopRequested is closed when saru is asked to stop. In mode routed the engine runs on until
	// the director is drained, and leaveCluster is called.
	stopRequested <-chan struct{}
	leaveCluster  context.CancelFunc

	// The following parts are nil on a node without virtual addresses.
	filter       filterBackend
	mode         mode
	modeHooks    modeHooks
	prober       *prober.Monitor
	splitWatcher *lanwatch.SplitWatcher
	linkChecker  *linkcheck.Checker
	// clientLANs has a LAN for each of the share's interfaces, beginning with share.interface.
	clientLANs []*lan.LAN
	// ownerMACs is nil unless the share has further interfaces.
	ownerMACs *lanwatch.OwnerMACs
	// realServerLAN is nil except under LVS-NAT.
	realServerLAN *lan.LAN
	// ownerNetwork is nil unless the addresses are local on the owner only.
	ownerNetwork *ownernet.Keeper
	// divisionUpdater is nil unless the plan depends on the services in IPVS.
	divisionUpdater *services.DivisionUpdater
}

// newRunningShare returns a runningShare with the settings of sh. It opens no socket and
// changes nothing in the kernel.
func newRunningShare(sh *share) *runningShare {
	rs := &runningShare{
		process: sh.process, share: sh, log: sh.log, startSettings: sh.settings(),
		announceRequests: make(chan struct{}, 1), restartRequests: make(chan error, 1),
		reports: reportExchange{fetching: map[string]bool{}, renewalRequests: make(chan struct{}, 1)}, addresses: addressChanges{reloaded: make(chan *settings.Share, 1), fetchRequests: make(chan struct{}, 1)},
	}
	rs.currentSettings.Store(rs.startSettings)
	sh.recordHeldAddresses(rs.startSettings.VIPs)
	rs.ownerNetwork = rs.newOwnerNetworkKeeper()
	return rs
}

// loadCurrentSettings returns the share's settings, with the addresses and the per-service
// divisions that are in force now.
func (rs *runningShare) loadCurrentSettings() *settings.Share { return rs.currentSettings.Load() }

// open opens the share's sockets, filter, addresses and engine. It binds the ports before it
// changes the kernel. When ctx ends, the engine hands this director's buckets to the others.
func (rs *runningShare) open(ctx context.Context) (err error) {
	s, ipvs := rs.startSettings, rs.process.serviceReader
	router := rs.process.newRouter(rs.share, rs)
	if s.DependsOnIPVSServices() {
		ipvs.AddShare(s)
		rs.divisionUpdater = services.NewDivisionUpdater(rs.log, &rs.currentSettings, ipvs.Services)
		rs.divisionUpdater.FindDivisionToJoin = rs.findDivisionToJoin
	}
	if s.MetricsAddr != "" {
		if rs.metricsServer, err = metrics.Listen(rs.log, s.MetricsAddr, router.metricsHandler()); err != nil {
			return err
		}
	}
	if err := rs.openUDPHeartbeatPaths(); err != nil {
		return err
	}
	switch {
	case s.HasAddresses() && s.Mode.IsRouted():
		rs.stopRequested, rs.mode = ctx.Done(), newMode(rs)
		ctx, rs.leaveCluster = context.WithCancel(context.WithoutCancel(ctx))
		rs.modeHooks, err = rs.mode.open()
	case s.HasAddresses():
		err = rs.openFilterAndLANs()
	}
	if err != nil {
		return err
	}
	if err := rs.openEngine(ctx); err != nil {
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
	rs.lanWatcher = &lanwatch.Watcher{
		Log: rs.log, Events: &rs.events, Engine: rs.engine, Gossip: rs.gossip, IsSingleMode: s.Mode.HasSingleOwner(),
		OnConflictEnded: rs.requestVIPAnnouncement, FindHostAddrs: rs.findHostAddrs, OwnerMACs: rs.ownerMACs,
	}
	rs.notifier = notify.New(rs.log, &rs.events, s, notifyClusterAdapter{rs, ctx})
	rs.notifier.CurrentSettings = rs.loadCurrentSettings
	rs.notifier.AwaitTrackers = func() bool { return rs.engine.AwaitTrackers(ctx) }
	if rs.filter != nil {
		rs.splitWatcher = rs.newSplitWatcher()
		rs.prober = prober.NewMonitor(prober.Config{
			Log: rs.log, Events: &rs.events, Engine: rs.engine, Gossip: rs.gossip,
			Settings: rs.loadCurrentSettings, CommonVIPs: rs.findCommonVIPs, Services: ipvs.Services, FilterStats: rs.filter.Stats, Diagnose: rs.diagnoseProbeFailure,
			LacksBindAddr: rs.share.hostNetwork.lacksBindAddr.Load, HasPoorLink: rs.engine.HasPoorLink, OwnerEngine: rs.engine, ServerStarter: rs.notifier,
		})
	}
	rs.remoteServer.Share, rs.remoteServer.Handle = s, rs.handleRemoteRequest
	rs.share.controlHandler.Handler = router.handler()
	return nil
}

// openUDPHeartbeatPaths opens the unicast and multicast paths of heartbeats. Multicast is optional,
// and of no use across routers.
func (rs *runningShare) openUDPHeartbeatPaths() error {
	s := rs.startSettings
	udp, err := transport.OpenUDP(s.BindAddr, s.Keys)
	if err != nil {
		return err
	}
	rs.heartbeatPaths = append(rs.heartbeatPaths, udp)
	if s.Mode.IsRouted() {
		return nil
	}
	if group, err := transport.OpenMulticast(s.BindAddr, transport.MulticastGroupOf(membership.ClusterID(s.ClusterName)), s.Keys); err == nil {
		rs.heartbeatPaths = append(rs.heartbeatPaths, group)
	} else {
		rs.log.Warn("cannot join the multicast group; heartbeats use the other paths", "err", err)
	}
	return nil
}

// openEthernetHeartbeatPath opens the path of heartbeats in Ethernet frames on the clients' LAN.
func (rs *runningShare) openEthernetHeartbeatPath() error {
	s := rs.startSettings
	ifi, err := net.InterfaceByName(s.Interface)
	if err != nil {
		// The interface existed when the configuration was validated.
		return fmt.Errorf("interface %q: %w: %w", s.Interface, transport.ErrInterfaceRecreated, err)
	}
	to := s.MAC
	if s.Mode.UsesOwnMAC() {
		to = transport.BroadcastMAC
	}
	frames, err := transport.OpenHeartbeatFramePath(ifi, to, s.Keys)
	if err != nil {
		return err
	}
	rs.heartbeatPaths = append(rs.heartbeatPaths, frames)
	return nil
}

// openFilterAndLANs installs the packet filter, which admits nothing at first (rule H1 of
// docs/internals/protocol.md). Then it installs the mode's rules, and only then adds the virtual
// addresses.
func (rs *runningShare) openFilterAndLANs() (err error) {
	s := rs.startSettings
	if err := rs.openEthernetHeartbeatPath(); err != nil {
		return err
	}
	if rs.linkChecker, err = rs.openLinkChecker(); err != nil {
		return err
	}
	rs.filter, err = openFilter(rs.log, &rs.events, rs.loadCurrentSettings())
	if errors.Is(err, bpf.ErrXDP) {
		return config.Invalidf("share.xdp = true: %v; remove the key to filter in traffic control alone", err)
	}
	if err != nil {
		// The filter binds a socket for the lease. That fails if another saru process has it,
		// so report the error like a port in use.
		return config.ListenErrorf(err, "%w", err)
	}
	rs.mode = newMode(rs)
	if rs.modeHooks, err = rs.mode.open(); err != nil {
		return err
	}
	if err := rs.openClientLANs(); err != nil || s.RealServerSide == nil {
		return err
	}
	mac := s.RealServerSide.SharedMAC
	if s.Mode.UsesOwnMAC() {
		mac = s.RealServerSide.OwnMAC
	}
	rs.realServerLAN, err = rs.openLAN(s.RealServerSide.Interface, partition.Hosts(s.RealServerSide.GatewayAddr), mac)
	return err
}

// openEngine creates the engine, which gives the share away when shutdownCtx ends.
func (rs *runningShare) openEngine(leaveCtx context.Context) (err error) {
	c := engine.Config{Log: rs.log, Events: &rs.events, Settings: rs.loadCurrentSettings(), HeartbeatPaths: rs.heartbeatPaths, UseRealtimePriority: true}
	// Package foreign lets the director join. It runs wherever there is a share.
	c.HoldsFirstJoin = rs.startSettings.HasShare()
	c.Filter = adaptBackend(rs.filter, rs.startSettings.Backend, rs.ownerNetwork)
	if rs.startSettings.OnlyElects() || rs.routed != nil && rs.startSettings.ElectsOwner() {
		c.Filter = emptyFilter{rs.ownerNetwork}
	}
	if rs.linkChecker != nil {
		c.LinkChecker = rs.linkChecker
	}
	if rs.startSettings.KeepsLocalConns() {
		c.LocalConns = &localConnSource{share: rs}
	}
	c.OnVIPsTaken, c.OnOpenBucketsChanged = rs.requestVIPAnnouncement, rs.modeHooks.onOpenBucketsChanged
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
	if rs.leaveCluster != nil {
		rs.leaveCluster()
	}
	if rs.gossip != nil {
		errs = append(errs, rs.gossip.Close())
	}
	if !rs.keepsKernelState() {
		errs = append(errs, rs.removeKernelState()...)
	}
	errs = append(errs, rs.ownerMACs.Close())
	if rs.pinger != nil {
		errs = append(errs, rs.pinger.Close())
	}
	for _, p := range rs.heartbeatPaths {
		errs = append(errs, p.Close())
	}
	if rs.engine != nil {
		errs = append(errs, rs.engine.Close())
	}
	if rs.linkChecker != nil {
		errs = append(errs, rs.linkChecker.Close())
	}
	if rs.metricsServer != nil {
		errs = append(errs, rs.metricsServer.Close())
	}
	return errors.Join(append(errs, rs.share.closeControlSocket())...)
}

// keepsKernelState reports whether close leaves the share's state in the kernel. A routed share
// that ends by an error does, as after a crash: the same error may end saru on all directors.
func (rs *runningShare) keepsKernelState() bool {
	return rs.process.KeepKernelState || rs.routed != nil && rs.routed.hasUndrainedRoute()
}

// removeKernelState removes the virtual addresses before the filter, so that no client's
// packet reaches them unfiltered. The mode's rules go last.
func (rs *runningShare) removeKernelState() (errs []error) {
	if rs.ownerNetwork != nil {
		errs = append(errs, rs.ownerNetwork.Close())
	}
	for _, l := range rs.openedLANs() {
		errs = append(errs, l.Close())
	}
	if rs.filter != nil {
		errs = append(errs, rs.filter.Close())
	}
	if rs.mode != nil {
		errs = append(errs, rs.mode.close())
	}
	return errs
}
