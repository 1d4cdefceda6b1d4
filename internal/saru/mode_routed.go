package saru

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"saru/internal/base/printable"
	"saru/internal/base/task"
	"saru/internal/config"
	"saru/internal/saru/fault"
	"saru/internal/saru/host/daemons"
	"saru/internal/saru/host/services"
	"saru/internal/saru/lease/engine"
	"saru/internal/saru/preflight"
	"saru/internal/saru/routedmode/advertise"
	"saru/internal/saru/routedmode/balancer"
	"saru/internal/saru/routedmode/guard"
	"saru/internal/saru/settings"
)

const (
	// routeDecisionInterval is how often the facts are looked at.
	routeDecisionInterval = 250 * time.Millisecond
	// strayAddressInterval is how often all addresses of the machine are listed while they change.
	strayAddressInterval = 5 * time.Second
	// maxSyncdPollAge is how long an answer of syncd lets the preferred route be renewed. syncd is
	// polled each second.
	maxSyncdPollAge = 1500 * time.Millisecond
)

// A routeObserver is the mode of a node without addresses among routed directors.
type routeObserver struct{ basicMode }

// open joins no multicast group, which would be of no use across routers.
func (routeObserver) open(ctx context.Context, c *engine.Config) (context.Context, error) {
	c.PacketsNeedNoLease = true
	return ctx, nil
}

// routedMode implements mode routed. Routers divide the packets and syncd lets any director
// forward any of them, so the mode has no filter and no LAN. It only says how fit this director
// is: see package advertise.
//
//	mode_routed.go         gathers the facts, and keeps the routes in line with them
//	mode_routed_drain.go   'saru drain', and the drain before a stop
//	mode_routed_guard.go   the guard against early resets
//	mode_routed_events.go  the events of all directors' routes
//	mode_routed_probe.go   the director's probes of itself
//	mode_routed_syncd.go   syncd's state, its end, and the connections before a route begins
//	mode_routed_status.go  the status, the report, and the warnings about packets
//	mode_routed_fit.go     GET /fit
type routedMode struct {
	routeObserver
	// stopRequested is closed when saru is asked to stop. The engine runs on until the director is
	// drained, and leaveCluster is called.
	stopRequested <-chan struct{}
	leaveCluster  context.CancelFunc
	// guard is nil unless needsGuard.
	guard *guard.Guard
	// followMu is held during followServices, which two tasks call. It guards resetHook.
	followMu  sync.Mutex
	resetHook services.ResetHookChooser
	// isOpen is set once the share has a place on the process's interfaces.
	isOpen bool
	// wasIPVSRead is set once the table of faults has a true reading of IPVS.
	wasIPVSRead atomic.Bool
	// isStopping is set when the drain before a stop has begun, and isWithdrawing when it is over.
	isStopping, isWithdrawing atomic.Bool
	// handOverRequests gets a value when the preferred route has ended by a fault, or that
	// of another director has begun or ended.
	handOverRequests chan struct{}
	// restoreRequests gets a value when the route waits for restoreConnections.
	restoreRequests chan struct{}
	// serviceGaps counts the decisions for which IPVS lacked services or real servers. restoredGaps
	// is its value before syncd last confirmed the connections.
	serviceGaps, restoredGaps atomic.Uint64
	// wasReady is advertise.Facts.WasReady.
	wasReady atomic.Bool
	// canBeProbed means that the addresses are local, and that IPVS has a real server for them.
	canBeProbed atomic.Bool
	// fitChecks has the requests for /fit, at any address.
	fitChecks balancer.Checks
	// selfProbe is never nil.
	selfProbe atomic.Pointer[selfProbeState]
	// current is never nil after open.
	current atomic.Pointer[routeState]

	// updateMu is held during updateRoute, and guards the next fields.
	updateMu     sync.Mutex
	syncdHistory advertise.SyncdHistory
	cutOff       advertise.CutOffWatch
	appliedAt    time.Time
	kernelFault  string

	// trafficMu guards the next fields.
	trafficMu sync.Mutex
	counter   advertise.PacketCounter
	traffic   advertise.Traffic
	// uncountedAt is when packets may last have gone uncounted.
	uncountedAt time.Time
	reported    reportedTraffic
	session     advertise.SessionState
}

// A routeState is a decision, and what the kernel has made of it.
type routeState struct {
	advertise.Decision
	advertise.Outcome
	// since is when Decision.State began.
	since time.Time
}

func (s *routeState) isPreferred(now time.Time) bool { return now.Before(s.ExpiresAt) }

func newRoutedMode(base basicMode) *routedMode {
	m := &routedMode{routeObserver: routeObserver{base}, handOverRequests: make(chan struct{}, 1), restoreRequests: make(chan struct{}, 1)}
	m.selfProbe.Store(&selfProbeState{})
	return m
}

// loadShareSettings returns the settings of the last reload, unless that has changed the mode.
func (m *routedMode) loadShareSettings() *settings.Share {
	if s := m.share.acceptedConfig.Load().Share(m.share.id); s != nil && s.Mode.IsRouted() {
		return s
	}
	return m.startSettings
}

// loadSettings returns the values of [share.route] that are in force.
func (m *routedMode) loadSettings() settings.Route { return m.loadShareSettings().Route }

func (m *routedMode) open(ctx context.Context, c *engine.Config) (context.Context, error) {
	s := m.startSettings
	if err := m.openKernelState(); err != nil {
		return nil, config.ListenErrorf(err, "share.mode = %q: %w", s.Mode, err)
	}
	if s.ElectsOwner() {
		c.Filter = emptyFilter{m.ownerNetwork}
	}
	m.stopRequested = ctx.Done()
	ctx, m.leaveCluster = context.WithCancel(context.WithoutCancel(ctx))
	return m.routeObserver.open(ctx, c)
}

func (m *routedMode) openKernelState() (err error) {
	s := m.startSettings
	if m.counter, err = m.openCounter(); err != nil {
		return err
	}
	if err := m.openGuard(); err != nil {
		return err
	}
	m.isOpen = true
	outcome, err := m.process.routeInterfaces.Open(s.ID, s.VIPs, s.Route.Hold, m.markStart())
	if err != nil {
		return err
	}
	if s.UsesIPVS {
		m.process.routeInterfaces.UseLocalInterface(s.ID)
	}
	first := advertise.Decide(advertise.Facts{LastResort: s.Route.LastResort, HasPreferredRoute: time.Now().Before(outcome.ExpiresAt)})
	m.current.Store(&routeState{first, outcome, time.Now()})
	return nil
}

// connect lets the first share's socket ask the mode, which needs the engine to answer.
func (m *routedMode) connect() { m.share.routed.Store(m) }

func (m *routedMode) openCounter() (advertise.PacketCounter, error) {
	s := m.startSettings
	meter, err := advertise.OpenMeter(s.TableName(), s.VIPs, s.FitPort, readIPVSPackets)
	if err == nil {
		return meter, nil
	}
	m.log.Info("counting the clients' packets with nftables, which is slower", "err", err)
	counter, err := advertise.OpenCounter(s.TableName(), s.VIPs, s.FitPort)
	if err != nil {
		return nil, err
	}
	return counter, nil
}

// startMarkerPath names a file that exists from a start until the director is ready.
func (m *routedMode) startMarkerPath() string {
	return fmt.Sprint(m.startSettings.ControlSocket, ".route-", m.share.id, "-starting")
}

// markStart creates the marker, and reports whether the last run has become ready. Only then may a
// start renew the route unchecked, or a saru that keeps crashing would keep it preferred.
func (m *routedMode) markStart() bool {
	f, err := os.OpenFile(m.startMarkerPath(), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	return err == nil && f.Close() == nil
}

// unmarkStart removes the marker. One that stays only costs the next start its renewal.
func (m *routedMode) unmarkStart() { _ = os.Remove(m.startMarkerPath()) }

func (m *routedMode) tasks() []task.Task {
	all := m.tasksForWatchingIPVS(m.setIPVSFault)
	if m.startSettings.UsesIPVS {
		all = append(all, task.Func{Name: "rules for routed services", Do: func(ctx context.Context) error {
			return services.WatchRoutedRules(ctx, m.log, m.loadCurrentSettings, m.engine.SetFault, m.followServices)
		}})
		all = append(all,
			task.Func{Name: "end of syncd", Do: m.watchSyncdExit},
			task.Func{Name: "connections before the route", Do: m.restoreConnections})
	}
	if m.startSettings.FitPort != 0 {
		all = append(all, task.Func{Name: "/fit", Do: m.serveFitAtVIPs})
	}
	return append(all,
		task.Func{Name: "route", Do: m.keepRoute},
		task.Func{Name: "clients' packets", Do: m.watchTraffic},
		task.Func{Name: "handover", Do: m.handOverOnRequest},
		task.Func{Name: "own probes", Do: m.probeSelf},
		task.Func{Name: "stray addresses", Do: m.watchStrayAddresses},
		task.Func{Name: "drain before a stop", Do: func(ctx context.Context) error {
			m.drainBeforeStop(ctx)
			<-ctx.Done()
			return nil
		}})
}

// close keeps the kernel state of a share that ends by an error, as a crash would. The same error
// may end saru on all directors. A restored snapshot has stale connections, so its route must go.
func (m *routedMode) close() error {
	if m.leaveCluster != nil {
		m.leaveCluster()
	}
	if m.share.keepsKernelState() || m.hasUndrainedRoute() && !m.share.isRestarting {
		return nil
	}
	err := m.basicMode.close()
	if m.isOpen {
		m.unmarkStart()
		err = errors.Join(err, m.process.routeInterfaces.Close(m.share.id))
	}
	if m.counter != nil {
		err = errors.Join(err, m.counter.Close())
	}
	return errors.Join(err, m.closeGuard())
}

// setIPVSFault passes on a report of services.WatchReadiness.
func (m *routedMode) setIPVSFault(ctx context.Context, f fault.Fault) {
	m.engine.SetFault(ctx, f)
	m.wasIPVSRead.Store(true)
}

// followServices acts on a reading of IPVS.
func (m *routedMode) followServices(all []services.RoutedService) {
	m.followMu.Lock()
	defer m.followMu.Unlock()
	m.guardUDPServices(all)
	m.chooseGuardHook(all)
	m.withholdUnservedVIPs(all)
}

// withholdUnservedVIPs leaves an anycast address without real servers to the other sites, while the
// share's other addresses stay announced.
func (m *routedMode) withholdUnservedVIPs(all []services.RoutedService) {
	var unserved []netip.Prefix
	if !m.loadSettings().LastResort {
		unserved = services.FindUnservedVIPs(m.loadVIPs(), all)
	}
	if m.process.routeInterfaces.Withhold(m.share.id, unserved) {
		m.log.Info("the list of addresses that are not announced for lack of a real server has changed", "addresses", unserved)
	}
}

// keepRoute follows the facts until ctx ends. It needs an answer of the engine each time, so the
// preferred route expires if the engine hangs.
func (m *routedMode) keepRoute(ctx context.Context) error {
	for m.updateRoute(ctx) == nil && task.AwaitNextPeriod(ctx, routeDecisionInterval) {
	}
	return nil
}

// updateRoute decides on the state, and applies it to the kernel if it has changed or is due for
// renewal. It fails only when ctx has ended.
func (m *routedMode) updateRoute(ctx context.Context) error {
	m.updateMu.Lock()
	defer m.updateMu.Unlock()
	old := m.current.Load()
	s := m.loadSettings()
	facts, err := m.gatherFacts(ctx, old, s)
	if err != nil {
		return err
	}
	now, next := time.Now(), *old
	next.Decision = advertise.Decide(facts)
	if next.Reason == advertise.ReasonRestoring {
		task.Wake(m.restoreRequests)
	}
	if next.Decision == old.Decision && now.Sub(m.appliedAt) < advertise.RenewalInterval(len(m.loadVIPs()), s.Hold) {
		return nil
	}
	m.appliedAt = now
	hadBeenReady := m.wasReady.Swap(m.wasReady.Load() || next.Preferred == advertise.Add)
	if !hadBeenReady && next.Preferred == advertise.Add {
		m.unmarkStart()
	}
	next.Outcome, err = m.process.routeInterfaces.Apply(m.share.id, m.loadVIPs(), s.Hold, next.Decision)
	if next.State != old.State {
		next.since = now
	}
	m.current.Store(&next)
	if facts.Syncd.IsLeaving() && next.Decision != old.Decision {
		task.Wake(m.reports.renewalRequests)
	}
	m.canBeProbed.Store(next.Local == advertise.Add && facts.Services == advertise.ServicesUsable)
	m.reportKernelState(ctx, next.Repairs, err)
	if !hadBeenReady && m.startSettings.ElectsOwner() {
		m.holdElection(ctx, !m.wasReady.Load())
	}
	if next.State != old.State {
		m.announceStateChange(old, &next, hadBeenReady)
	}
	return nil
}

// holdElection keeps a starting director from taking the floating address away from another, or
// ends that. Until it is first ready, it may lack the connections.
func (m *routedMode) holdElection(ctx context.Context, on bool) {
	f := fault.Fault{Source: fault.SourceSyncdState, Subject: "route", IsHiddenFromStatus: true}
	if on {
		f.JoinRule, f.Message = fault.JoinIfAlone, "its route is not ready yet"
	}
	m.engine.SetFault(ctx, f)
}

// switchAddresses changes the routes at once, before the other directors hear of the new list.
func (m *routedMode) switchAddresses(ctx context.Context, _, next *settings.Share) error {
	m.storeAddresses(next)
	m.updateMu.Lock()
	m.appliedAt = time.Time{}
	m.updateMu.Unlock()
	if err := m.updateRoute(ctx); err != nil {
		return err
	}
	return m.engine.SetAddresses(ctx, next)
}

// describeOtherDirectors names no director that must hand connections over, since none move with buckets.
func (m *routedMode) describeOtherDirectors(ctx context.Context) daemons.OtherDirectors {
	others := m.basicMode.describeOtherDirectors(ctx)
	others.Givers, others.MayBeInOtherClusters = nil, true
	return others
}

// gatherFacts collects the input of advertise.Decide. The caller holds m.updateMu.
func (m *routedMode) gatherFacts(ctx context.Context, old *routeState, s settings.Route) (advertise.Facts, error) {
	// These are read first, so that the engine's answer includes their faults.
	wasIPVSRead, probed := m.wasIPVSRead.Load(), m.selfProbe.Load()
	fit, err := m.engine.LocalFitness(ctx)
	if err != nil {
		return advertise.Facts{}, err
	}
	now := time.Now()
	f := advertise.Facts{
		IsDrained: fit.IsDrained, IsStopping: m.isStopping.Load(), LastResort: s.LastResort && !m.isWithdrawing.Load(),
		HasPreferredRoute: old.isPreferred(now), WasReady: m.wasReady.Load(),
		Services: advertise.ServicesUsable, ServicesReason: fit.IPVSFault.Message, Syncd: m.describeSyncd(now),
		IsDegraded: fit.IsDegraded || fit.HasOutage || fit.FailedTrackers > 0, IsWithdrawn: fit.IsWithdrawn || fit.MustCloseShare,
		DegradedReason: fit.DegradedReason, PendingTracker: fit.PendingTracker,
		IsProbePending: !probed.IsDecided, FirstProbeFailure: probed.failure,
	}
	switch {
	case !m.startSettings.UsesIPVS:
	case !wasIPVSRead:
		f.Services = advertise.ServicesUnread
	case fit.IPVSFault.Degrades():
		f.Services = advertise.ServicesMissing
	case fit.IPVSFault.IsActive():
		f.Services = advertise.ServicesWithoutServer
	}
	if f.Services != advertise.ServicesUsable {
		m.serviceGaps.Add(1)
	}
	f.MayLackConnections = f.Syncd == advertise.SyncdSynced && m.serviceGaps.Load() != m.restoredGaps.Load()
	m.syncdHistory.AddFacts(&f, now, fault.Hysteresis, (f.Syncd.IsLeaving() || !f.HasPreferredRoute) && m.canOthersServeMirroredFlows(ctx))
	var others otherRoutes
	hearsNoPeer := m.syncdMonitor.LastPoll().HearsNoPeer
	if hearsNoPeer {
		others = m.surveyOthers(ctx)
	}
	f.IsSyncdCutOff = m.cutOff.Judge(now, hearsNoPeer, others.mirroring > 0)
	// A start needs no delay and no better director, because no flow has to move away.
	f.StartObstacle = fit.FirstJoinHoldReason
	if f.StartObstacle == "" && (others.ready+others.unreported > 0 || f.IsSyncdCutOff) {
		f.StartObstacle = advertise.ReasonCutOff
	}
	return f, nil
}

// watchStrayAddresses warns of a virtual address on another interface, until ctx ends.
func (m *routedMode) watchStrayAddresses(ctx context.Context) error {
	reported := ""
	var readAt time.Time
	for isRunning := true; isRunning; isRunning = task.AwaitNextPeriod(ctx, strayAddressInterval) {
		if !m.reconciler.IsOutdated(readAt) {
			continue
		}
		f, now := fault.Fault{Source: fault.SourceInterface}, time.Now()
		stray, device, err := advertise.FindStrayAddress(m.loadVIPs())
		if err != nil {
			continue
		}
		readAt = now
		if device != "" {
			f.Impact, f.Message = "the routers may not follow this director's state", settings.VIPText(stray)+" is also on "+device
			f.Remedy = preflight.AdviceToRemoveAddress(stray, device)
		}
		if f.Message != reported {
			reported = f.Message
			m.engine.SetFault(ctx, f)
		}
	}
	return nil
}

// reportKernelState logs repairs, and reports what the kernel has refused as a fault.
func (m *routedMode) reportKernelState(ctx context.Context, repairs []string, err error) {
	for _, what := range printable.Abbreviate(repairs) {
		m.logRepair(what)
	}
	message := ""
	if err != nil {
		message = strings.Join(printable.Abbreviate(strings.Split(err.Error(), "\n")), "; ")
	}
	if message != m.kernelFault {
		m.kernelFault = message
		m.engine.SetFault(ctx, fault.Fault{Source: fault.SourceKernelState, Subject: "routes", Harm: fault.HarmLasting, Message: message})
	}
}
