package saru

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"saru/internal/base/prefix"
	"saru/internal/base/task"
	"saru/internal/config"
	"saru/internal/desired"
	"saru/internal/kernel/sysctl"
	"saru/internal/kernel/underlay"
	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/fitness/lanwatch"
	"saru/internal/saru/fitness/prober"
	"saru/internal/saru/host/arp"
	"saru/internal/saru/host/services"
	"saru/internal/saru/lanmode/nat"
	"saru/internal/saru/lease/engine"
	"saru/internal/saru/lease/transport"
	"saru/internal/saru/settings"
	"saru/membership"
	"saru/partition"
	"saru/partition/bpf"
	"saru/partition/lan"
)

// A lanShare implements mode for the directors that take their clients from a LAN. It has what
// the modes flood, forward, auto and single have in common: the filter, the virtual addresses and
// the checks of the LAN.
type lanShare struct {
	basicMode
	lanMode      lanMode
	modeHooks    modeHooks
	filter       filterBackend
	underlay     *underlay.Adapter
	splitWatcher *lanwatch.SplitWatcher
	// arpPortByDevice has a port for each LAN. linkChecker is the one on share.interface.
	arpPortByDevice map[string]*arp.Port
	linkChecker     *arp.Port
	// clientLANs has a LAN for each of the share's interfaces, beginning with share.interface.
	clientLANs []*lan.LAN
	// ownerMACs is nil unless the share has further interfaces.
	ownerMACs *lanwatch.OwnerMACs
	// realServerLAN is nil except under LVS-NAT.
	realServerLAN *lan.LAN
	// natSysctls has no sources except under full NAT.
	natSysctls nat.Sysctls

	// startedAt is when the share began to run, and so to listen to its peers.
	startedAt time.Time
	// announcers has an announcer for each opened LAN.
	announcers []*arp.Announcer
	// hasOpenBuckets belongs to the engine's turn. firstBucketsOpened gets a value when it becomes true.
	hasOpenBuckets     bool
	firstBucketsOpened chan struct{}
	// restartRequests receives the reason why the share must restart.
	restartRequests chan error
	// revocationToken connects the engine to the filter. It is nil unless the mode may flood.
	revocationToken *atomic.Uint32
}

// A lanMode brings the clients' frames to the director that serves them. Each implementation has
// a file mode_NAME.go.
type lanMode interface {
	// open installs the mode's rules in the kernel. It is called after the packet filter is
	// installed, and before the virtual addresses, the engine and gossip exist.
	open() (modeHooks, error)
	// tasks returns the mode's tasks. It is called once, when all parts of the share are open.
	tasks() []task.Task
	// addStatus fills in the mode's own fields, after the filter's counters.
	addStatus(st *api.Status)
	// close removes the mode's rules. It is called after the filter is gone, even if open failed.
	close() error
}

// modeHooks connects a lanMode to the other parts of its share. Every field is optional.
type modeHooks struct {
	// kernelRules lists the mode's kernel state. saru repairs it, and closes the share if the
	// kernel refuses the repair.
	kernelRules []desired.Object
	// configureLAN adjusts the configuration of each LAN before it is opened.
	configureLAN func(*lan.Config)
	// onOpenBucketsChanged is called by the engine when any director opens or closes buckets.
	// It must not block.
	onOpenBucketsChanged func([]membership.Holding)
	// wrapPlanLoader wraps the functions that load a new plan into the filter, so that they
	// load it into the mode's rules too.
	wrapPlanLoader func(services.PlanLoader) services.PlanLoader
	// announcesVIPsWithBackoff makes the ARP announcements of the virtual addresses repeat at
	// doubling intervals, instead of only a few times.
	announcesVIPsWithBackoff bool
}

func newLANShare(base basicMode) *lanShare {
	ls := &lanShare{basicMode: base, firstBucketsOpened: make(chan struct{}, 1), restartRequests: make(chan error, 1)}
	switch m := ls.startSettings.Mode; m {
	case settings.ModeFlood:
		ls.lanMode = &floodMode{share: ls}
		ls.revocationToken = new(atomic.Uint32)
	case settings.ModeForward:
		ls.lanMode = newForwardMode(ls)
	case settings.ModeAuto:
		ls.lanMode = &autoMode{forwardMode: newForwardMode(ls)}
		ls.revocationToken = new(atomic.Uint32)
	case settings.ModeSingle:
		ls.lanMode = newSingleMode(ls)
	default:
		panic("mode " + m.String() + " has no implementation")
	}
	return ls
}

func (ls *lanShare) open(ctx context.Context, c *engine.Config) (context.Context, error) {
	s, ipvs := ls.startSettings, ls.process.serviceReader
	if s.DependsOnIPVSServices() {
		ipvs.AddShare(s)
		ls.divisionUpdater = services.NewDivisionUpdater(ls.log, &ls.currentSettings, ipvs.Services)
		ls.divisionUpdater.FindDivisionToJoin = ls.findDivisionToJoin
	}
	ls.natSysctls = nat.Sysctls{Claims: sysctl.Claims{Dir: ls.process.sysctlClaimsDir}, Sources: s.ListNATSources()}
	if s.HasFullNAT {
		if err := ls.natSysctls.Restore(); err != nil {
			return nil, err
		}
	}
	ls.openMulticastHeartbeatPath()
	if err := ls.openFilterAndLANs(); err != nil {
		return nil, err
	}
	c.Filter, c.LinkChecker = adaptBackend(ls.filter, s.Backend, ls.ownerNetwork), ls.linkChecker
	c.RevocationToken = ls.revocationToken
	c.OnVIPsTaken = ls.requestVIPAnnouncement
	c.OnOpenBucketsChanged = ls.noteOpenBuckets
	if s.KeepsLocalConns() {
		c.LocalConns = &localConnSource{share: ls.runningShare}
	}
	return ctx, nil
}

// openEthernetHeartbeatPath opens the path of heartbeats in Ethernet frames on the clients' LAN.
func (ls *lanShare) openEthernetHeartbeatPath() error {
	s := ls.startSettings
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
	ls.heartbeatPaths = append(ls.heartbeatPaths, frames)
	return nil
}

// openFilterAndLANs installs the packet filter, which admits nothing at first (rule H1 of
// docs/internals/protocol.md). Then it installs the mode's rules, and only then adds the virtual
// addresses.
func (ls *lanShare) openFilterAndLANs() (err error) {
	s := ls.startSettings
	if sendsPacketsOn(s) {
		ls.disableLRO()
	}
	if err := ls.openEthernetHeartbeatPath(); err != nil {
		return err
	}
	if err := ls.openARPPorts(); err != nil {
		return err
	}
	cfg := ls.loadCurrentSettings().FilterConfig()
	cfg.RevocationToken = ls.revocationToken
	cfg.AwaitsRelabeler = &ls.servesLeftovers
	ls.filter, err = openFilter(ls.log, &ls.events, ls.loadCurrentSettings(), cfg, ls.fastPath)
	if errors.Is(err, bpf.ErrXDP) {
		return config.Invalidf("share.xdp = true: %v; remove the key to filter in traffic control alone", err)
	}
	if err != nil {
		// The filter binds a socket for the lease. That fails if another saru process has it,
		// so report the error like a port in use.
		return config.ListenErrorf(err, "%w", err)
	}
	if err := ls.openUnderlay(); err != nil {
		return err
	}
	if ls.modeHooks, err = ls.lanMode.open(); err != nil {
		return err
	}
	if err := ls.openClientLANs(); err != nil || s.RealServerSide == nil {
		return err
	}
	mac := s.RealServerSide.SharedMAC
	if s.Mode.UsesOwnMAC() {
		mac = s.RealServerSide.OwnMAC
	}
	ls.realServerLAN, err = ls.openLAN(s.RealServerSide.Interface, partition.Hosts(s.RealServerSide.GatewayAddr), mac)
	return err
}

func (ls *lanShare) connect() {
	ls.lanWatcher.OnConflictEnded = ls.requestVIPAnnouncement
	ls.lanWatcher.FindHostAddrs, ls.lanWatcher.OwnerMACs = ls.findHostAddrs, ls.ownerMACs
	ls.splitWatcher = &lanwatch.SplitWatcher{
		Log: ls.log, Engine: ls.engine, Device: ls.startSettings.Interface, ARP: ls.linkChecker, VIPs: ls.loadVIPs, Needed: ls.engine.LANEvidenceNeeded(),
		// Hosts on the side that was cut off have missed the announcements.
		OnSplitEnded: ls.requestVIPAnnouncement,
	}
	ls.prober = prober.NewMonitor(prober.Config{
		Log: ls.log, Events: &ls.events, Engine: ls.engine, Gossip: ls.gossip,
		Settings: ls.loadCurrentSettings, CommonVIPs: ls.findCommonVIPs, Services: ls.process.serviceReader.Services, FilterStats: ls.filter.Stats, Diagnose: ls.diagnoseProbeFailure,
		LacksBindAddr: ls.share.hostNetwork.lacksBindAddr.Load, HasPoorLink: ls.engine.HasPoorLink, OwnerEngine: ls.engine, ServerStarter: ls.notifier,
		LosesOwnPackets: ls.linkChecker.HasLostRequests, Handshakes: ls.handshakes.Load, WatchHandshakesClosely: ls.process.handshakeSampler.WatchClosely,
		IsReadingOutdated: func(readAt time.Time) bool { return ls.reconciler.IsOutdated(readAt) },
		IsVirtual:         ls.isVirtualAddress,
		ARP:               ls.linkChecker,
	})
}

func (ls *lanShare) tasks() []task.Task {
	ls.startedAt = time.Now()
	ls.warnOfFirewallAndLargeNetworks()
	s, all := ls.startSettings, []task.Task{ls.prober}
	add := func(name string, do func(context.Context) error) { all = append(all, task.Func{Name: name, Do: do}) }
	if queues, is := ls.filter.(task.Task); is {
		all = append(all, queues)
	}
	for _, l := range ls.openedLANs() {
		all = append(all, l)
	}
	if ls.divisionUpdater != nil {
		add("services", ls.adaptDivisionToIPVS)
	}
	all = append(all, ls.tasksForWatchingIPVS(ls.engine.SetFault)...)
	if s.UsesIPVS {
		add("hook for resets", ls.keepResetHook)
	}
	if s.UsesIPVS && !s.HasFullNAT {
		isRemote := func(a netip.Addr) bool { return !a.IsLoopback() && a != s.BindAddr.Addr() && !ls.isVirtualAddress(a) }
		ownRules := &nat.OwnRules{
			Log: ls.log, Claims: &ls.natSysctls.Claims, SetFault: ls.engine.SetFault,
			LacksCommonGateway: !s.Mode.HasSingleOwner() && s.RealServerSide == nil,
			HasNATServer:       func() (bool, error) { return ls.process.serviceReader.HasNATServer(ls.loadVIPs(), isRemote) },
		}
		add("the operator's NAT rules", ownRules.Run)
	}
	add("interfaces", ls.awaitRestartRequest)
	linkChanges := ls.reconciler.Subscribe()
	add("bridges and bonds", func(ctx context.Context) error { return ls.underlay.Follow(ctx, linkChanges) })
	add("link check", ls.linkChecker.Run)
	add("LAN split check", ls.splitWatcher.Run)
	if s.Mode.NeedsOneLAN() {
		add("subnet check", func(ctx context.Context) error { return ls.lanWatcher.WatchSubnets(ctx, s.Interface, s.Mode) })
	}
	add("other directors' addresses", ls.compareAddresses)
	for _, a := range ls.announcers {
		add("announcements", a.Run)
	}
	add("missing neighbours", ls.retryNeighbours)
	add("address conflicts", func(ctx context.Context) error { return ls.lanWatcher.WatchAddressConflicts(ctx, ls.askForVIPs) })
	for _, device := range s.Interfaces() {
		add("ARP check on "+device, func(ctx context.Context) error {
			return ls.lanWatcher.WatchARP(ctx, device, ls.arpPortByDevice[device], func() []netip.Prefix {
				return prefix.Intersect(ls.loadCurrentSettings().VIPsOn(device), ls.findCommonVIPs(ctx))
			}, ls.linkChecker.HasLostRequests)
		})
	}
	if ls.ownerMACs != nil {
		add("owner's MACs", func(ctx context.Context) error { return ls.ownerMACs.Run(ctx, ls.engine.AnswersForVIPs) })
	}
	return append(all, ls.lanMode.tasks()...)
}

// awaitRestartRequest returns transport.ErrInterfaceRecreated when the share must restart, or
// nil when ctx ends.
func (ls *lanShare) awaitRestartRequest(ctx context.Context) error {
	select {
	case err := <-ls.restartRequests:
		return err
	case <-ctx.Done():
		return nil
	}
}

// adaptDivisionToIPVS changes how the filter and the mode's rules map packets to buckets
// whenever the services in IPVS require it, until ctx ends.
func (ls *lanShare) adaptDivisionToIPVS(ctx context.Context) error {
	return ls.divisionUpdater.Run(ctx, ls.engine, ls.gossip, ls.planLoader(), ls.process.serviceReader.Changed)
}

// planLoader returns the functions that load a plan into the filter and the mode's rules.
func (ls *lanShare) planLoader() services.PlanLoader {
	k := services.PlanLoader{PreparePlan: ls.engine.PreparePlan, ReplacePlan: ls.filter.Replan}
	if wrap := ls.modeHooks.wrapPlanLoader; wrap != nil {
		k = wrap(k)
	}
	return k
}

func (ls *lanShare) kernelObjects(ctx context.Context) (all []requiredKernelObject) {
	s := ls.startSettings
	add := func(o desired.Object, harm fault.Harm) {
		all = append(all, requiredKernelObject{Object: o, harmWhileBroken: harm})
	}
	addRules := func(o desired.Object) {
		all = append(all, requiredKernelObject{Object: o, harmWhileBroken: fault.HarmUnsafe, faultsOnlyIfRepairRefused: true})
	}
	for _, l := range ls.openedLANs() {
		isFurther := slices.Contains(s.FurtherInterfaces(), l.Device())
		add(&watchedInterface{l.Device(), l, isFurther, ls.share.revalidateSettings, ls.restartRequests}, fault.HarmUnsafe)
		add(l, fault.HarmLasting)
	}
	for _, l := range ls.clientLANs {
		add(&strayVIPCheck{ls.runningShare, l, s.OwnerNetwork != nil}, fault.HarmUnproven)
	}
	addRules(ls.engine.RepairableFilter(ctx, s.TableName()))
	all = append(all, requiredKernelObject{Object: underlayRules{ls.underlay}, harmWhileBroken: fault.HarmUnproven, faultsOnlyIfRepairRefused: true})
	if sendsPacketsOn(s) {
		add(disabledLRO{s.Interface}, fault.HarmUnproven)
	}
	add(sysctlsRequiredBy(s), fault.HarmLasting)
	if s.HasFullNAT {
		add(&ls.natSysctls, fault.HarmLasting)
	}
	if ls.realServerLAN != nil {
		add(&strayVIPCheck{ls.runningShare, ls.realServerLAN, false}, fault.HarmUnproven)
	}
	if renewer, ok := ls.filter.(leaseRenewer); ok {
		add(leaseRenewalRoute{renewer}, fault.HarmUnsafe)
	}
	for _, rules := range ls.modeHooks.kernelRules {
		addRules(rules)
	}
	return all
}

func (ls *lanShare) setFilteredVIPs(ctx context.Context, s *settings.Share, vips []netip.Prefix) error {
	p := s.WithAddressesOf(&settings.Share{VIPs: vips, OwnerNetwork: s.OwnerNetwork}).Plan()
	if err := ls.planLoader().PreparePlan(ctx, p, p); err != nil {
		return fmt.Errorf("cannot change the filter: %w", err)
	}
	ls.underlay.SetVIPs(ls.withGatewayAddr(p.VIPs))
	return nil
}

// switchAddresses gives the LANs both lists of addresses while the engine changes over.
func (ls *lanShare) switchAddresses(ctx context.Context, old, next *settings.Share) error {
	bothOn := func(device string) []netip.Prefix { return prefix.Union(old.VIPsOn(device), next.VIPsOn(device)) }
	if err := ls.setVIPsOfLANs(bothOn); err != nil {
		return errors.Join(err, ls.setVIPsOfLANs(old.VIPsOn))
	}
	if err := ls.basicMode.switchAddresses(ctx, old, next); err != nil {
		return err
	}
	if err := ls.setVIPsOfLANs(next.VIPsOn); err != nil {
		return err
	}
	ls.requestVIPAnnouncement()
	return nil
}

func (ls *lanShare) setVIPsOfLANs(vipsOn func(device string) []netip.Prefix) error {
	return ls.reconciler.WhilePaused(func() error {
		for _, l := range ls.clientLANs {
			if err := l.SetVIPs(vipsOn(l.Device())); err != nil {
				return err
			}
		}
		return nil
	})
}

func (ls *lanShare) addCounters(st *api.Status) *fault.FilterReading {
	ls.addFilterStatus(st)
	ls.lanMode.addStatus(st)
	for _, l := range ls.openedLANs() {
		st.HitCountByLimit["lan_messages"] += l.Stats().Delayed
	}
	return &fault.FilterReading{Error: st.Filter.ReadError, IsIntact: st.Filter.IsIntact, HasLapsedLease: st.Share.OpenBuckets > 0 && st.Share.LeaseLeftMS == 0}
}

// close removes the virtual addresses before the filter, so that no client's packet reaches them
// unfiltered. The mode's rules go last.
func (ls *lanShare) close() error {
	errs := []error{ls.basicMode.close()}
	if !ls.share.keepsKernelState() {
		for _, l := range ls.openedLANs() {
			errs = append(errs, l.Close())
		}
		if ls.filter != nil {
			errs = append(errs, ls.filter.Close())
		}
		errs = append(errs, ls.lanMode.close(), ls.underlay.Close(), ls.natSysctls.Release())
	}
	for _, port := range ls.arpPortByDevice {
		errs = append(errs, port.Close())
	}
	return errors.Join(append(errs, ls.ownerMACs.Close())...)
}
