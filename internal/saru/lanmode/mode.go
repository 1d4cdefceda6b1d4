package lanmode

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"saru/internal/base/prefix"
	"saru/internal/base/task"
	"saru/internal/config"
	"saru/internal/desired"
	"saru/internal/kernel/underlay"
	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/fitness/lanwatch"
	"saru/internal/saru/fitness/prober"
	"saru/internal/saru/host/arp"
	"saru/internal/saru/host/floatingip"
	"saru/internal/saru/host/forwarding"
	"saru/internal/saru/host/services"
	"saru/internal/saru/lanmode/filter"
	"saru/internal/saru/lanmode/nat"
	"saru/internal/saru/lease/engine"
	"saru/internal/saru/lease/transport"
	"saru/internal/saru/mode"
	"saru/internal/saru/settings"
	"saru/internal/saru/verdict"
	"saru/partition"
	"saru/partition/bpf"
	"saru/partition/lan"
)

// A Mode is the mode.Mode of the directors that take their clients from a LAN. It has what
// the modes flood, forward, single and spread have in common: the filter, the virtual
// addresses and the checks of the LAN.
type Mode struct {
	mode.Base
	// Prober is nil until Connect is called.
	Prober *prober.Monitor
	// DivisionUpdater is nil unless the plan depends on the services in IPVS.
	DivisionUpdater *services.DivisionUpdater

	reconciler *desired.Reconciler
	// servesLeftovers is set until the addresses of a killed keepalived are adopted.
	servesLeftovers atomic.Bool
	delivery        delivery
	deliveryHooks   deliveryHooks
	// spread is the delivery in mode spread, and nil otherwise.
	spread *spreadMode
	// departure is nil unless a drained director still handles the packets that come to it.
	departure *departure
	// stopRequested is closed when saru is asked to stop.
	stopRequested <-chan struct{}
	filter        filter.Backend
	underlay      *underlay.Adapter
	splitWatcher  *lanwatch.SplitWatcher
	// arpPortByDevice has a port for each LAN. linkChecker is the one on share.interface.
	arpPortByDevice map[string]*arp.Port
	linkChecker     *arp.Port
	// macByDevice has the MAC of each LAN's interface that is in use. Only followOwnMACs changes it.
	macByDevice map[string][6]byte
	// filteredVIPs has the addresses that the filter has. filterMu is held while they are loaded.
	filterMu     sync.Mutex
	filteredVIPs []netip.Prefix
	// clientLANs has a LAN for each of the share's interfaces, beginning with share.interface.
	clientLANs []*lan.LAN
	// ownerMACs is nil unless the share has further interfaces.
	ownerMACs *lanwatch.OwnerMACs
	// realServerLAN is nil except under LVS-NAT.
	realServerLAN *lan.LAN
	// natSysctls also holds the claims of nat.OwnRules.
	natSysctls nat.Sysctls

	// startedAt is when the share began to run, and so to listen to its peers.
	startedAt time.Time
	// announcers has an announcer for each opened LAN.
	announcers []*arp.Announcer
	// hasOpenBuckets belongs to the engine's turn. firstBucketsOpened gets a value when it becomes true.
	hasOpenBuckets     bool
	firstBucketsOpened chan struct{}
	hasHadBuckets      atomic.Bool
	// restartRequests receives the reason why the share must restart.
	restartRequests chan error
	// revocationToken connects the engine to the filter. It is nil unless the share accepts the shared MAC.
	revocationToken *atomic.Uint32
}

// New returns the mode that the settings name. It installs nothing in the kernel yet.
func New(c mode.Config) *Mode {
	m := &Mode{Config: c, firstBucketsOpened: make(chan struct{}, 1), restartRequests: make(chan error, 1)}
	switch name := m.Settings.Start.Mode; name {
	case settings.ModeFlood:
		m.delivery = &floodMode{common: m}
	case settings.ModeForward:
		m.delivery = newForwardMode(m)
		m.departure = &departure{mode: m}
	case settings.ModeSingle:
		m.delivery = newSingleMode(m)
	case settings.ModeSpread:
		m.spread = newSpreadMode(m)
		m.delivery = m.spread
		m.departure = &departure{mode: m}
	default:
		panic("mode " + name.String() + " has no implementation")
	}
	if m.Settings.Start.AcceptsSharedMAC() {
		m.revocationToken = new(atomic.Uint32)
	}
	return m
}

// Open installs a closed filter, and then adds the virtual addresses.
func (m *Mode) Open(ctx context.Context, c *engine.Config) (context.Context, error) {
	s, ipvs := m.Settings.Start, m.Host.ServiceReader
	if s.DependsOnIPVSServices() {
		ipvs.AddShare(s)
		m.DivisionUpdater = services.NewDivisionUpdater(m.Log, &m.Settings.InForce, ipvs.Services)
	}
	m.natSysctls = nat.Sysctls{Dir: m.Host.SysctlClaimsDir}
	if s.HasFullNAT {
		if err := m.natSysctls.Restore(); err != nil {
			return nil, err
		}
	}
	if err := m.Host.Forwarding.Claim(s.ID, forwarding.NeedOf(s)); err != nil {
		return nil, err
	}
	m.stopRequested = ctx.Done()
	m.OpenMulticastHeartbeatPath(c)
	if err := m.openFilterAndLANs(c); err != nil {
		return nil, err
	}
	c.Filter, c.LinkChecker = filter.Adapt(m.filter, s.Backend, m.FloatingIPs), m.linkChecker
	c.RevocationToken = m.revocationToken
	c.OnVIPsTaken = m.requestVIPAnnouncement
	c.OnOpenBucketsChanged = m.noteOpenBuckets
	// When all directors change over at once, the one that has the addresses must get the share.
	c.YieldsFirstJoin = s.OwnerNetwork != nil && !m.servesLeftovers.Load() && floatingip.ReadVRRPState() == floatingip.VRRPKilled
	if s.KeepsLocalConns() {
		c.LocalConns = &localConnSource{mode: m}
	}
	return ctx, nil
}

// openEthernetHeartbeatPath opens the path of heartbeats in Ethernet frames on the clients' LAN.
func (m *Mode) openEthernetHeartbeatPath(c *engine.Config) error {
	s := m.Settings.Start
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
	c.HeartbeatPaths = append(c.HeartbeatPaths, frames)
	return nil
}

// openFilterAndLANs installs the packet filter, which admits nothing at first (rule H1 of
// docs/internals/protocol.md). Then it installs the mode's rules, and only then adds the virtual
// addresses.
func (m *Mode) openFilterAndLANs(c *engine.Config) (err error) {
	s := m.Settings.Start
	if sendsPacketsOn(s) {
		m.disableLRO()
	}
	if err := m.openEthernetHeartbeatPath(c); err != nil {
		return err
	}
	if err := m.openARPPorts(); err != nil {
		return err
	}
	m.filteredVIPs = m.Settings.Load().VIPs
	cfg := m.Settings.Load().FilterConfig()
	cfg.RevocationToken = m.revocationToken
	cfg.AwaitsRelabeler = &m.servesLeftovers
	if s.HasFilter() {
		m.filter, err = filter.Open(m.Log, m.Events, m.Settings.Load(), cfg, m.FastPath)
	} else {
		m.filter, err = filter.OpenNone(m.Log, m.Settings, m.FastPath)
	}
	if errors.Is(err, bpf.ErrXDP) {
		return config.Invalidf("share.xdp = true: %v; remove the key to filter in traffic control alone", err)
	}
	if err != nil {
		// The filter binds a socket for the lease. That fails if another saru process has it,
		// so report the error like a port in use.
		return config.ListenErrorf(err, "%w", err)
	}
	if err := m.openUnderlay(); err != nil {
		return err
	}
	if m.deliveryHooks, err = m.delivery.open(); err != nil {
		return err
	}
	if err := m.openClientLANs(); err != nil || s.RealServerSide == nil {
		return err
	}
	mac := s.RealServerSide.SharedMAC
	if s.Mode.UsesOwnMAC() {
		mac = s.RealServerSide.OwnMAC
	}
	m.realServerLAN, err = m.openLAN(s.RealServerSide.Interface, partition.Hosts(s.RealServerSide.GatewayAddr), mac)
	return err
}

// Connect creates the prober and the check for a split LAN.
func (m *Mode) Connect(p mode.Parts) {
	m.Parts = p
	m.splitWatcher = &lanwatch.SplitWatcher{
		Log: m.Log, Engine: m.Engine, Device: m.Settings.Start.Interface, ARP: m.linkChecker, VIPs: m.Settings.VIPs, Needed: m.Engine.LANEvidenceNeeded(),
		// Hosts on the side that was cut off have missed the announcements.
		OnSplitEnded: m.requestVIPAnnouncement,
	}
	m.Prober = prober.NewMonitor(prober.Config{
		Log: m.Log, Events: m.Events, Engine: m.Engine, Gossip: m.Gossip,
		Settings: m.Settings.Load, CommonVIPs: m.AddressLists.FindCommonVIPs, Services: m.Host.ServiceReader.Services, FilterStats: m.filter.Stats, Diagnose: m.diagnoseProbeFailure,
		LacksBindAddr: m.HostNetwork.LacksBindAddr, HasPoorLink: m.Engine.HasPoorLink, Programs: m.Notifier, ReportOf: m.Reports.ReportOf,
		LosesOwnPackets: m.linkChecker.HasLostRequests, Handshakes: m.Handshakes, NamedServices: m.Settings.NamedServices,
		IsTracked: func(v settings.Service) bool { return m.Settings.Reloaded().IsTracked(v) }, AreTrackersDeciding: m.AreTrackersDeciding,
		IsReadingOutdated: func(readAt time.Time) bool { return m.reconciler.IsOutdated(readAt) },
		IsVirtual:         m.Host.IsVIP,
		ARP:               m.linkChecker,
	})
}

// Tasks returns the tasks that serve and observe the LANs.
func (m *Mode) Tasks(_ context.Context, r *desired.Reconciler) []task.Task {
	m.reconciler = r
	m.startedAt = time.Now()
	m.logFirewallRulesAndLargeNetworks()
	s, all := m.Settings.Start, []task.Task{m.Prober}
	add := func(name string, do func(context.Context) error) { all = append(all, task.Func{Name: name, Do: do}) }
	if queues, is := m.filter.(task.Task); is {
		all = append(all, queues)
	}
	if none, is := m.filter.(*filter.None); is {
		add("clients' packets", none.KeepCounting)
	}
	for _, l := range m.openedLANs() {
		all = append(all, l)
	}
	if m.DivisionUpdater != nil {
		add("services", m.adaptDivisionToIPVS)
	}
	all = append(all, m.TasksForWatchingIPVS(m.Engine.SetFault)...)
	if s.UsesIPVS && s.HasFilter() {
		add("hook for resets", m.keepResetHook)
	}
	if s.UsesIPVS && s.HasFilter() && !s.HasFullNAT {
		isRemote := func(a netip.Addr) bool { return !a.IsLoopback() && a != s.BindAddr.Addr() && !m.Host.IsVIP(a) }
		ownRules := &nat.OwnRules{
			Log: m.Log, Claims: &m.natSysctls.Claims, SetFault: m.Engine.SetFault,
			LacksCommonGateway: !s.Mode.HasSingleOwner() && s.RealServerSide == nil,
			HasNATServer:       func() (bool, error) { return m.Host.ServiceReader.HasNATServer(m.Settings.VIPs(), isRemote) },
		}
		add("the operator's NAT rules", ownRules.Run)
	}
	add("interfaces", m.awaitRestartRequest)
	linkChanges := m.reconciler.Subscribe()
	add("bridges and bonds", func(ctx context.Context) error { return m.underlay.Follow(ctx, linkChanges) })
	macChanges := m.reconciler.Subscribe()
	add("own MACs", func(ctx context.Context) error { return m.followOwnMACs(ctx, macChanges) })
	add("link check", m.linkChecker.Run)
	add("LAN split check", m.splitWatcher.Run)
	if s.Mode.NeedsOneLAN() {
		add("subnet check", func(ctx context.Context) error { return m.LANWatcher.WatchSubnets(ctx, s.Interface, s.Mode) })
	}
	add("other directors' addresses", m.AddressLists.Run)
	for _, a := range m.announcers {
		add("announcements", a.Run)
	}
	add("missing neighbours", m.retryNeighbours)
	conflicts := lanwatch.ConflictLAN{AskFor: m.askForVIPs, OnConflictEnded: m.requestVIPAnnouncement, FindHostAddrs: m.findHostAddrs, OwnerMACs: m.ownerMACs}
	add("address conflicts", func(ctx context.Context) error { return m.LANWatcher.WatchAddressConflicts(ctx, conflicts) })
	for _, device := range s.Interfaces() {
		add("ARP check on "+device, func(ctx context.Context) error {
			return m.LANWatcher.WatchARP(ctx, device, m.arpPortByDevice[device], func() []netip.Prefix {
				common := prefix.Intersect(m.Settings.Load().VIPsOn(device), m.AddressLists.FindCommonVIPs(ctx))
				if m.spread == nil {
					return common
				}
				return slices.DeleteFunc(append(common, m.Settings.Load().NextHops...), func(p netip.Prefix) bool { return m.spread.isOwn(p.Addr()) })
			}, m.linkChecker.HasLostRequests)
		})
	}
	if m.ownerMACs != nil {
		add("owner's MACs", func(ctx context.Context) error { return m.ownerMACs.Run(ctx, m.Engine.AnswersForVIPs) })
	}
	if m.departure != nil {
		all = append(all, m.departure.tasks()...)
	}
	return append(all, m.delivery.tasks()...)
}

// awaitRestartRequest returns transport.ErrInterfaceRecreated when the share must restart, or
// nil when ctx ends.
func (m *Mode) awaitRestartRequest(ctx context.Context) error {
	select {
	case err := <-m.restartRequests:
		return err
	case <-ctx.Done():
		return nil
	}
}

// adaptDivisionToIPVS changes how the filter and the mode's rules map packets to buckets
// whenever the services in IPVS require it, until ctx ends.
func (m *Mode) adaptDivisionToIPVS(ctx context.Context) error {
	return m.DivisionUpdater.Run(ctx, m.Engine, m.Gossip, m.planLoader(), m.Host.ServiceReader.Changed, m.AddressLists.FindDivisionToJoin)
}

// planLoader returns the functions that load a plan into the filter and the mode's rules.
func (m *Mode) planLoader() services.PlanLoader {
	k := services.PlanLoader{PreparePlan: m.Engine.PreparePlan, ReplacePlan: m.filter.Replan}
	if wrap := m.deliveryHooks.wrapPlanLoader; wrap != nil {
		k = wrap(k)
	}
	return k
}

// Drain gives this director's buckets to the others, unless the probes show that none would serve them.
func (m *Mode) Drain(ctx context.Context) error {
	probed, _ := m.Prober.Status()
	if m.departure == nil {
		return m.Engine.Drain(ctx, probed)
	}
	return m.departure.drain(ctx, func() error { return m.Engine.Drain(ctx, probed) })
}

// SetFilteredVIPs loads vips into the filter and the other rules.
func (m *Mode) SetFilteredVIPs(ctx context.Context, s *settings.Share, vips []netip.Prefix) error {
	m.filterMu.Lock()
	defer m.filterMu.Unlock()
	m.filteredVIPs = vips
	return m.loadFilteredVIPsLocked(ctx, s)
}

func (m *Mode) loadFilteredVIPsLocked(ctx context.Context, s *settings.Share) error {
	p := s.WithAddressesOf(&settings.Share{VIPs: m.filteredVIPs, OwnerNetwork: s.OwnerNetwork}).Plan()
	if err := m.planLoader().PreparePlan(ctx, p, p); err != nil {
		return fmt.Errorf("cannot change the filter: %w", err)
	}
	m.underlay.SetVIPs(m.listUnderlayAddrs(m.filteredVIPs, s.NextHops))
	return nil
}

// SwitchAddresses gives the LANs both lists of addresses while the engine changes over.
func (m *Mode) SwitchAddresses(ctx context.Context, old, next *settings.Share) error {
	if !slices.Equal(old.NextHops, next.NextHops) {
		m.underlay.SetVIPs(m.listUnderlayAddrs(prefix.Union(old.VIPs, next.VIPs), next.NextHops))
	}
	bothOn := func(device string) []netip.Prefix {
		return prefix.Union(old.LANAddressesOn(device), next.LANAddressesOn(device))
	}
	if err := m.setVIPsOfLANs(bothOn); err != nil {
		return errors.Join(err, m.setVIPsOfLANs(old.LANAddressesOn))
	}
	if err := m.Base.SwitchAddresses(ctx, old, next); err != nil {
		return err
	}
	if err := m.setVIPsOfLANs(next.LANAddressesOn); err != nil {
		return err
	}
	m.requestVIPAnnouncement()
	if m.spread != nil {
		return m.spread.updateDeal(ctx)
	}
	return nil
}

// KeepsOldRole reports true until the addresses of a killed keepalived are adopted.
func (m *Mode) KeepsOldRole() bool { return m.servesLeftovers.Load() }

// AddStatus adds the deal in mode spread.
func (m *Mode) AddStatus(st *api.Status) {
	if m.spread != nil {
		m.spread.addDeal(st)
	}
}

// AddToReport adds what the other directors need in modes forward and spread.
func (m *Mode) AddToReport(r *verdict.Report, _ *api.Status) {
	if m.departure != nil {
		r.Misdirected = m.departure.reported.Load()
	}
	if m.spread != nil {
		r.Spread = m.spread.report()
	}
}

func (m *Mode) setVIPsOfLANs(vipsOn func(device string) []netip.Prefix) error {
	return m.reconciler.WhilePaused(func() error {
		for _, l := range m.clientLANs {
			if err := l.SetVIPs(vipsOn(l.Device())); err != nil {
				return err
			}
		}
		return nil
	})
}

// AddCounters reads the counters of the filter and the other rules.
func (m *Mode) AddCounters(st *api.Status) *fault.FilterReading {
	filter.AddStatus(st, m.filter, len(m.clientLANs) > 1)
	m.delivery.addStatus(st)
	if m.Settings.Start.Mode.UsesOwnMAC() {
		st.Share.MAC = formatMAC(m.linkChecker.FollowOwnMAC())
	}
	for _, l := range m.openedLANs() {
		st.HitCountByLimit["lan_messages"] += l.Stats().Delayed
	}
	return &fault.FilterReading{Error: st.Filter.ReadError, IsIntact: st.Filter.IsIntact, HasLapsedLease: st.Share.OpenBuckets > 0 && st.Share.LeaseLeftMS == 0}
}

// Close removes the virtual addresses before the filter, so that no client's packet reaches them
// unfiltered. The mode's rules go last.
func (m *Mode) Close(isRestarting bool) error {
	errs := []error{m.Base.Close(isRestarting)}
	if m.departure != nil {
		errs = append(errs, m.departure.stopError)
	}
	if !m.KeepsKernelState(isRestarting) {
		for _, l := range m.openedLANs() {
			errs = append(errs, l.Close())
		}
		if finish := m.deliveryHooks.beforeFilterCloses; finish != nil && !isRestarting {
			errs = append(errs, finish())
		}
		if m.filter != nil {
			errs = append(errs, m.filter.Close())
		}
		errs = append(errs, m.delivery.close(), m.underlay.Close(), m.natSysctls.Release(), m.Host.Forwarding.Release(m.Settings.Start.ID))
	}
	for _, port := range m.arpPortByDevice {
		errs = append(errs, port.Close())
	}
	return errors.Join(append(errs, m.ownerMACs.Close())...)
}
