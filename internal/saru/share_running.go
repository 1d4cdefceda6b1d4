package saru

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"sync/atomic"
	"time"

	"saru/internal/daemon/eventlog"
	"saru/internal/daemon/gossip"
	"saru/internal/daemon/metrics"
	"saru/internal/desired"
	"saru/internal/saru/api"
	"saru/internal/saru/api/remote"
	"saru/internal/saru/fitness/handshake"
	"saru/internal/saru/fitness/lanwatch"
	"saru/internal/saru/fitness/prober"
	"saru/internal/saru/host/daemons"
	"saru/internal/saru/host/floatingip"
	"saru/internal/saru/host/ownports"
	"saru/internal/saru/host/services"
	"saru/internal/saru/lanmode"
	"saru/internal/saru/lease/addrlist"
	"saru/internal/saru/lease/engine"
	"saru/internal/saru/lease/transport"
	"saru/internal/saru/mode"
	"saru/internal/saru/mode/fastpath"
	"saru/internal/saru/programs/notify"
	"saru/internal/saru/programs/track"
	"saru/internal/saru/routedmode"
	"saru/internal/saru/settings"
	"saru/internal/saru/verdict/changes"
	"saru/internal/saru/verdict/reports"
)

// A runningShare holds a share's sockets, kernel state and tasks, from one start of the share
// to its stop or restart. It has the parts of every node. Its mode has those that a LAN or routing needs.
type runningShare struct {
	process *process
	share   *share
	log     *slog.Logger
	events  eventlog.Log
	live    *settings.Live
	// restartKeys names the reloaded changes that need a restart. It is nil before the first reload.
	restartKeys atomic.Pointer[[]string]
	addresses   addressChanges
	roles       api.RoleHistory
	// clusterOfEvents has what the summary of events needs, as of the last report. It is nil before the first.
	clusterOfEvents atomic.Pointer[changes.Cluster]

	// Every node has the following parts, even a witness.
	mode           mode.Mode
	metricsServer  *metrics.Server
	heartbeatPaths []*transport.Path
	engine         *engine.Engine
	gossip         *gossip.Node
	pinger         *lanwatch.Pinger
	reconciler     *desired.Reconciler
	upperParts

	// fastPath is nil unless share.fast_path is on.
	fastPath *fastpath.Manager
	// floatingIPs is nil unless the addresses are local on the owner only.
	floatingIPs *floatingip.Keeper
	// ownPorts is nil unless share.accept is false.
	ownPorts *ownports.Keeper

	// Only the modes on a LAN have these two parts. Any node may query them, since nil knows nothing.
	prober          *prober.Monitor
	divisionUpdater *services.DivisionUpdater
}

// upperParts are the parts that build on the engine and on gossip. None of them needs closing.
type upperParts struct {
	directors     *remote.Exchange
	reports       *reports.Exchange
	addressLists  *addrlist.Exchange
	syncdMonitor  *daemons.SyncdMonitor
	checkdMonitor *daemons.CheckdMonitor
	trackers      *track.Follower
	notifier      *notify.Notifier
	lanWatcher    *lanwatch.Watcher
	handshakes    *handshake.Watcher
}

// newRunningShare returns a runningShare with the settings of sh. It opens no socket and
// changes nothing in the kernel.
func newRunningShare(sh *share) *runningShare {
	s := sh.settings()
	rs := &runningShare{
		process: sh.process, share: sh, log: sh.log, live: settings.NewLive(s, sh.acceptedConfig.Load),
		addresses: addressChanges{reloaded: make(chan *settings.Share, 1)},
	}
	sh.recordHeldAddresses(s.ListLANAddresses())
	if s.OwnerNetwork != nil {
		rs.floatingIPs = &floatingip.Keeper{Log: rs.log, Events: &rs.events, Registry: sh.process.host.FloatingIPs, Settings: rs.live.Load}
	}
	if s.HidesOwnPorts() {
		listAddresses := func() []netip.Prefix { return sh.heldAddresses.Load().VIPs }
		rs.ownPorts = ownports.NewKeeper(rs.live, listAddresses, sh.process.host.ServiceReader.Services)
	}
	rs.fastPath = fastpath.NewManager(rs.log, rs.live, sh.process.host.ServiceReader)
	rs.mode = rs.newMode()
	return rs
}

// newMode returns the mode that the settings name.
func (rs *runningShare) newMode() mode.Mode {
	c := mode.Config{
		Log: rs.log, Events: &rs.events, Settings: rs.live, Host: rs.process.host, HostNetwork: &rs.share.hostNetwork,
		FloatingIPs: rs.floatingIPs, FastPath: rs.fastPath, KeepsKernelStateAtExit: rs.process.KeepKernelState,
		StoreAddresses: rs.storeAddresses, RevalidateSettings: rs.share.revalidateSettings,
	}
	switch s := rs.live.Start; {
	case s.HasLAN():
		return lanmode.New(c)
	case s.HasRoutes():
		return routedmode.New(c, &rs.process.routeInterfaces, func(ctx context.Context) (*api.Status, error) {
			st, _, err := rs.protocolStatus(ctx)
			return st, err
		})
	case s.OnlyElects():
		return &mode.Election{Base: mode.Base{Config: c}}
	case s.Mode.IsRouted():
		return &routedmode.Observer{Base: mode.Base{Config: c}}
	}
	return &mode.Base{Config: c}
}

// open opens the share's sockets, its mode and its engine. It binds the ports before it
// changes the kernel. When ctx ends, the engine hands this director's buckets to the others.
func (rs *runningShare) open(ctx context.Context) (err error) {
	s := rs.live.Start
	dispatcher := rs.process.newDispatcher(rs.share, rs)
	if rs.metricsServer, err = metrics.Listen(rs.log, s.MetricsAddr, dispatcher.metricsHandler()); err != nil {
		return err
	}
	leaveCtx, err := rs.openModeAndEngine(ctx)
	if err != nil {
		return err
	}
	if rs.pinger, err = lanwatch.OpenPinger(rs.log, s, rs.engine); err != nil {
		return err
	}
	if rs.gossip, err = gossip.Open(rs.log, rs.gossipConfig(), rs.engine); err != nil {
		return err
	}
	rs.upperParts = rs.newUpperParts(leaveCtx, rs.engine, rs.gossip)
	rs.connectMode(rs.upperParts)
	rs.share.controlHandler.Handler = dispatcher.handler()
	return nil
}

// openModeAndEngine returns the context at whose end the engine gives the share away.
func (rs *runningShare) openModeAndEngine(ctx context.Context) (leaveCtx context.Context, err error) {
	s := rs.live.Start
	udp, err := transport.OpenUDP(s.BindAddr, s.Keys)
	if err != nil {
		return nil, err
	}
	if err := rs.ownPorts.Update(); err != nil {
		return nil, err
	}
	rs.fastPath.Open()
	c := engine.Config{
		Log: rs.log, Events: &rs.events, HeartbeatPaths: []*transport.Path{udp}, UseRealtimePriority: true,
		DescribeVIPs: rs.describeVIPs,
		// Package foreign lets the director join. It runs wherever there is a share.
		HoldsFirstJoin: s.HasShare(),
		// The pinger and gossip are opened after the engine, so these cannot be method values.
		OnPingNeeded:           func(n uint64) { rs.pinger.PingNow(n) },
		OnPunctualPeersChanged: func(peers int) { rs.gossip.SetPunctualPeerCount(peers) },
	}
	leaveCtx, err = rs.mode.Open(ctx, &c)
	rs.heartbeatPaths = c.HeartbeatPaths
	if err != nil {
		return nil, err
	}
	// The mode may have derived a division from IPVS.
	c.Settings = rs.live.Load()
	rs.engine, err = engine.New(leaveCtx, c)
	return leaveCtx, err
}

// newUpperParts makes each part from those before it. They are local variables, so the compiler
// checks the order. The functions that a part gets are called only once the share runs.
func (rs *runningShare) newUpperParts(leaveCtx context.Context, e *engine.Engine, peers *gossip.Node) upperParts {
	s, p := rs.live.Start, rs.process
	directors := &remote.Exchange{Server: remote.Server{Share: s, Handle: rs.handleRemoteRequest}, Gossip: peers}
	reportExchange := reports.NewExchange(rs.log, peers, directors.Get)
	addressLists := addrlist.NewExchange(addrlist.Config{
		Log: rs.log, Settings: rs.live, Engine: e, Directors: directors,
		HasOtherShares: len(p.shares) > 1, ListHeldAddresses: p.listHeldAddresses,
	})
	syncd, checkd := rs.newDaemonMonitors(e)
	trackers := &track.Follower{Trackers: p.trackers, Share: s, Engine: e, Reports: reportExchange, Events: &rs.events}
	trackers.HoldJoin(leaveCtx)
	notifier := notify.New(rs.log, &rs.events, s, notifyClusterAdapter{rs, leaveCtx}, notify.Director{
		CurrentSettings: rs.live.Load, RoleDelay: e.RoleDelay, KeepsOldRole: rs.mode.KeepsOldRole,
		AwaitTrackers: func() bool { return e.AwaitTrackers(leaveCtx) },
		SumWeights:    func() int { return p.trackers.Weights(rs.share.id).Sum },
	})
	lanWatcher := &lanwatch.Watcher{
		Log: rs.log, Events: &rs.events, Engine: e, Gossip: peers, HasOwnerProgram: notifier.MayStartServer,
		IsSingleMode: s.Mode.HasSingleOwner(), IsFloodMode: s.Mode == settings.ModeFlood, IsSpreadMode: s.Mode.DealsAddresses(),
		AddressConflicts: lanwatch.AddressConflictList{IsNextHop: func(a netip.Addr) bool { return rs.live.Load().IsNextHop(a) }},
	}
	handshakes := &handshake.Watcher{
		Log: rs.log, Settings: rs.live, Engine: e, Reports: reportExchange,
		ServiceReader: p.host.ServiceReader, Sampler: &p.handshakeSampler,
		ListProbeSources: func() []netip.Addr { return rs.prober.ProbeSourceAddrs() },
	}
	return upperParts{directors, reportExchange, addressLists, syncd, checkd, trackers, notifier, lanWatcher, handshakes}
}

func (rs *runningShare) connectMode(p upperParts) {
	rs.mode.Connect(mode.Parts{
		Engine: rs.engine, Gossip: rs.gossip, Reports: p.reports, AddressLists: p.addressLists,
		Handshakes: p.handshakes, LANWatcher: p.lanWatcher, Notifier: p.notifier,
		SyncdMonitor: p.syncdMonitor, CheckdMonitor: p.checkdMonitor,
		AreTrackersDeciding: func(since time.Time) bool { return rs.process.trackers.AreDeciding(rs.share.id, since) },
	})
	switch m := rs.mode.(type) {
	case *lanmode.Mode:
		rs.prober = m.Prober
		rs.share.prober.Store(m.Prober)
		rs.divisionUpdater = m.DivisionUpdater
	case *routedmode.Mode:
		// The first share's socket may ask the mode only now, since it needs the engine to answer.
		rs.share.routed.Store(m)
	}
}

func (rs *runningShare) gossipConfig() gossip.Config {
	s := rs.live.Start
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
	errs = append(errs, rs.mode.Close(rs.share.isRestarting), rs.fastPath.Close())
	// A start that fails early leaves the addresses of a crashed run.
	mayKeepAddresses := rs.engine == nil || rs.mode.KeepsKernelState(rs.share.isRestarting)
	errs = append(errs, rs.ownPorts.Close(mayKeepAddresses))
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
