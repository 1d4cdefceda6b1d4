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
	"saru/internal/eventlog"
	"saru/internal/gossip"
	"saru/internal/metrics"
	"saru/internal/saru/engine"
	"saru/internal/saru/lanwatch"
	"saru/internal/saru/local"
	"saru/internal/saru/notify"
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

var errNoShare = errors.New("this node has no share: no addresses are configured in [share]")

// A runningShare holds the open parts of a share, from one start of the share to its stop or
// restart.
type runningShare struct {
	process *process
	share   *share
	log     *slog.Logger
	events  eventlog.Log
	// settings never changes. currentSettings is the same with the services that the share is
	// divided by now.
	settings        *settings.Share
	currentSettings atomic.Pointer[settings.Share]
	// startedAt is the time since which this node listens to its peers.
	startedAt time.Time
	// announceWake starts a series of announcements of the virtual addresses.
	announceWake chan struct{}
	// restart receives the reason why the share must restart.
	restart chan error

	// Every node has the following parts. metrics is nil if control.metrics is empty.
	metrics      *metrics.Server
	paths        []*transport.Path
	engine       *engine.Engine
	gossip       *gossip.Node
	syncdGate    *local.SyncdGate
	pinger       *lanwatch.Pinger
	lanWatcher   *lanwatch.Watcher
	notifier     *notify.Notifier
	remoteServer remote.Server
	queryLimiter remote.QueryLimiter

	// The following parts are nil on a node without virtual addresses.
	filter    backend
	mode      mode
	modeHooks modeHooks
	lan       *lan.LAN
	prober    *prober.Monitor
	// insideLAN is nil except under LVS-NAT.
	insideLAN *lan.LAN
	// planFollower is nil unless the plan depends on the services in IPVS.
	planFollower *services.Follower
}

// newRunningShare returns a runningShare with sh's settings and nothing open.
func newRunningShare(sh *share) *runningShare {
	rs := &runningShare{
		process: sh.process, share: sh, log: sh.log, settings: sh.settings(),
		announceWake: make(chan struct{}, 1), restart: make(chan error, 1),
	}
	rs.currentSettings.Store(rs.settings)
	return rs
}

// current returns the settings with the services that the share is divided by now.
func (rs *runningShare) current() *settings.Share { return rs.currentSettings.Load() }

// open opens all parts. It takes the ports before it changes the kernel. When ctx ends, the
// engine gives the share away.
func (rs *runningShare) open(ctx context.Context) (err error) {
	s, ipvs := rs.settings, rs.process.ipvs
	router := rs.process.newRouter(rs.share, rs)
	if s.FollowsServices() {
		ipvs.Add(s)
		rs.planFollower = services.NewFollower(rs.log, &rs.currentSettings, ipvs.Services)
	}
	if s.Metrics != "" {
		if rs.metrics, err = metrics.Listen(rs.log, s.Metrics, metrics.Handler("saru", router.scrape)); err != nil {
			return err
		}
	}
	if err := rs.openUDPPaths(); err != nil {
		return err
	}
	if len(s.VIPs) > 0 {
		if err := rs.openFilterAndLANs(); err != nil {
			return err
		}
	}
	if err := rs.openEngine(ctx); err != nil {
		return err
	}
	rs.syncdGate = local.NewSyncdGate(rs.log, &rs.events, s.Syncd, s.Delay, rs.engine.SetFault)
	if rs.pinger, err = lanwatch.OpenPinger(rs.log, s, rs.engine); err != nil {
		return err
	}
	if rs.gossip, err = gossip.Open(rs.log, rs.gossipConfig(), rs.engine); err != nil {
		return err
	}
	rs.lanWatcher = &lanwatch.Watcher{Log: rs.log, Events: &rs.events, Engine: rs.engine, Gossip: rs.gossip, Single: s.Mode.HasSingleOwner()}
	if len(s.VIPs) > 0 {
		rs.prober = prober.NewMonitor(prober.Config{
			Log: rs.log, Events: &rs.events, Engine: rs.engine, Gossip: rs.gossip,
			Settings: rs.current, Services: ipvs.Services, Stats: rs.filter.Stats, Diagnose: rs.diagnoseProbeFailure, PinOwner: rs.engine.PinOwner,
		})
	}
	rs.notifier = notify.New(rs.log, &rs.events, s, resourceCluster{rs, ctx})
	rs.remoteServer.Share, rs.remoteServer.Handle = s, rs.handleRemoteRequest
	rs.share.controlHandler.Handler = router.handler()
	return nil
}

// openUDPPaths opens the unicast and multicast paths of heartbeats. Multicast is optional.
func (rs *runningShare) openUDPPaths() error {
	s := rs.settings
	udp, err := transport.OpenUDP(s.Bind, s.Keys)
	if err != nil {
		return err
	}
	rs.paths = append(rs.paths, udp)
	if group, err := transport.OpenGroup(s.Bind, transport.GroupOf(membership.ClusterID(s.Cluster)), s.Keys); err == nil {
		rs.paths = append(rs.paths, group)
	} else {
		rs.log.Warn("cannot join the multicast group; heartbeats use the other paths", "err", err)
	}
	return nil
}

// openFramePath opens the path of heartbeats in Ethernet frames on the clients' LAN.
func (rs *runningShare) openFramePath() error {
	s := rs.settings
	ifi, err := net.InterfaceByName(s.Interface)
	if err != nil {
		// The interface existed when the configuration was validated.
		return fmt.Errorf("interface %q: %w: %w", s.Interface, transport.ErrRecreated, err)
	}
	to := s.MAC
	if s.Mode.UsesOwnMAC() {
		to = transport.Broadcast
	}
	frames, err := transport.OpenFrames(ifi, to, s.Keys)
	if err != nil {
		return err
	}
	rs.paths = append(rs.paths, frames)
	return nil
}

// openFilterAndLANs installs the closed filter (H1), then the mode's rules, and only then
// the virtual addresses.
func (rs *runningShare) openFilterAndLANs() (err error) {
	s := rs.settings
	if err := rs.openFramePath(); err != nil {
		return err
	}
	rs.filter, err = openFilter(rs.current())
	if errors.Is(err, bpf.ErrXDP) {
		return config.Invalidf("share.xdp = true: %v; remove the key to filter in traffic control alone", err)
	}
	if err != nil {
		// The filter binds a socket for the lease, which only one saru can have.
		return config.ListenErrorf(err, "%w", err)
	}
	rs.mode = newMode(rs)
	if rs.modeHooks, err = rs.mode.open(); err != nil {
		return err
	}
	if rs.lan, err = rs.openLAN(s.Interface, s.VIPs, s.MAC); err != nil || s.Inside == nil {
		return err
	}
	mac := s.Inside.MAC
	if s.Mode.UsesOwnMAC() {
		mac = s.Inside.OwnMAC
	}
	rs.insideLAN, err = rs.openLAN(s.Inside.Interface, partition.Hosts(s.Inside.Address), mac)
	return err
}

// openEngine creates the engine, which gives the share away when leaveCtx ends.
func (rs *runningShare) openEngine(leaveCtx context.Context) (err error) {
	c := engine.Config{Log: rs.log, Events: &rs.events, Settings: rs.current(), Paths: rs.paths, Realtime: true}
	c.Filter = adaptBackend(rs.filter, rs.settings.Backend)
	c.OnVIPsTaken, c.OnHoldings = rs.announceSoon, rs.modeHooks.onHoldings
	// The pinger and gossip are opened after the engine, so these cannot be method values.
	c.OnPing = func(n uint64) { rs.pinger.PingNow(n) }
	c.OnPunctual = func(peers int) { rs.gossip.SetPunctualPeerCount(peers) }
	rs.engine, err = engine.New(leaveCtx, c)
	return err
}

func (rs *runningShare) gossipConfig() gossip.Config {
	s := rs.settings
	c := gossip.Config{
		Name: s.Node, Cluster: s.Cluster, Role: s.Role(), Version: rs.process.Version, Weight: s.Weight, AcceptsRequests: true,
		Bind: s.Bind, BindSettingName: "cluster.bind", Seeds: s.Join,
		Keys: s.Keys, KeyPurpose: "gossip", PingInterval: s.GossipInterval(),
	}
	if s.Inside != nil {
		c.InsideMAC = s.Inside.OwnMAC.String()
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
	if !rs.process.Keep {
		errs = append(errs, rs.removeKernelState()...)
	}
	if rs.pinger != nil {
		errs = append(errs, rs.pinger.Close())
	}
	for _, p := range rs.paths {
		errs = append(errs, p.Close())
	}
	if rs.engine != nil {
		errs = append(errs, rs.engine.Close())
	}
	if rs.metrics != nil {
		errs = append(errs, rs.metrics.Close())
	}
	return errors.Join(append(errs, rs.share.closeControlSocket())...)
}

// removeKernelState removes the virtual addresses before the filter, so that no client's
// packet reaches them unfiltered. The mode's rules go last.
func (rs *runningShare) removeKernelState() (errs []error) {
	for _, l := range rs.lans() {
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
