package routedmode

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"saru/internal/base/task"
	"saru/internal/config"
	"saru/internal/desired"
	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/fitness/handshake"
	"saru/internal/saru/host/repair"
	"saru/internal/saru/host/services"
	"saru/internal/saru/lease/engine"
	"saru/internal/saru/mode"
	"saru/internal/saru/mode/guard"
	"saru/internal/saru/mode/meter"
	"saru/internal/saru/routedmode/advertise"
	"saru/internal/saru/routedmode/balancer"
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

// An Observer is the mode of a node without addresses among routed directors.
type Observer struct{ mode.Base }

// AddStatus shows the routes of the directors.
func (o *Observer) AddStatus(st *api.Status) { o.AddRoutesToStatus(st) }

// Open joins no multicast group, which would be of no use across routers.
func (*Observer) Open(ctx context.Context, c *engine.Config) (context.Context, error) {
	c.PacketsNeedNoLease = true
	return ctx, nil
}

// A Mode is the mode.Mode of a routed director.
type Mode struct {
	Observer
	// interfaces are the dummy interfaces, which all routed shares use together.
	interfaces *advertise.Interfaces
	loadStatus func(context.Context) (*api.Status, error)
	reconciler *desired.Reconciler
	// runningCtx ends with the engine.
	runningCtx context.Context

	// stopRequested is closed when saru is asked to stop. The engine runs on until the director is
	// drained, and leaveCluster is called.
	stopRequested <-chan struct{}
	leaveCluster  context.CancelFunc
	// stopError is set if the stop has given up waiting for the routers.
	stopError error
	// isMisdirected is set while packets keep coming although the director is drained, and another is ready.
	isMisdirected atomic.Bool
	// guard is nil unless the share uses IPVS.
	guard *guard.Keeper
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

	// checksByVIP compares checkd's verdicts with the clients. Only followServices uses it.
	checksByVIP map[netip.Prefix]handshake.ProbeCheck

	// updateMu is held during updateRoute, and guards the next fields.
	updateMu     sync.Mutex
	syncdHistory advertise.SyncdHistory
	cutOff       advertise.CutOffWatch
	appliedAt    time.Time
	kernelFault  string
	// wasOutageCommon means that no director had a preferred route at some time since this one lost its own.
	wasOutageCommon bool

	// trafficMu guards the next fields.
	trafficMu sync.Mutex
	counter   meter.PacketCounter
	traffic   advertise.Traffic
	// uncountedAt is when packets may last have gone uncounted.
	uncountedAt time.Time
	reported    reportedTraffic
	session     sessionView
}

// A routeState is a decision, and what the kernel has made of it.
type routeState struct {
	advertise.Decision
	advertise.Outcome
	// since is when Decision.State began.
	since time.Time
}

func (s *routeState) isPreferred(now time.Time) bool { return now.Before(s.ExpiresAt) }

// New returns a Mode that has nothing in the kernel yet. loadStatus returns the share's status, which
// may lack the counters and the verdict.
func New(c mode.Config, interfaces *advertise.Interfaces, loadStatus func(context.Context) (*api.Status, error)) *Mode {
	m := &Mode{interfaces: interfaces, loadStatus: loadStatus, handOverRequests: make(chan struct{}, 1), restoreRequests: make(chan struct{}, 1)}
	m.Config = c
	m.FastPath.AllowXDPWhile(func() bool { return !m.wasReady.Load() })
	m.selfProbe.Store(&selfProbeState{})
	return m
}

// loadShareSettings returns the settings of the last reload, unless that has changed the mode.
func (m *Mode) loadShareSettings() *settings.Share {
	if s := m.Settings.Reloaded(); s.Mode.IsRouted() {
		return s
	}
	return m.Settings.Start
}

// loadSettings returns the values of [share.route] that are in force.
func (m *Mode) loadSettings() settings.Route { return m.loadShareSettings().Route }

// Open installs the counter and the guard, and takes over the routes of an earlier run.
func (m *Mode) Open(ctx context.Context, c *engine.Config) (context.Context, error) {
	s := m.Settings.Start
	if err := m.openKernelState(); err != nil {
		return nil, config.ListenErrorf(err, "share.mode = %q: %w", s.Mode, err)
	}
	if s.ElectsOwner() {
		c.Filter = m.NewEmptyFilter()
	}
	m.stopRequested = ctx.Done()
	ctx, m.leaveCluster = context.WithCancel(context.WithoutCancel(ctx))
	return m.Observer.Open(ctx, c)
}

func (m *Mode) openKernelState() (err error) {
	s := m.Settings.Start
	if m.counter, err = meter.Open(m.Log, s); err != nil {
		return err
	}
	// The guard must precede the routes, which bring the packets.
	if m.guard, err = guard.OpenKeeper(m.Log, m.Settings); err != nil {
		return err
	}
	m.isOpen = true
	outcome, err := m.interfaces.Open(s.ID, s.VIPs, s.Route.Hold, m.markStart())
	if err != nil {
		return err
	}
	if s.UsesIPVS {
		m.interfaces.UseLocalInterface(s.ID)
	}
	first := advertise.Decide(advertise.Facts{LastResort: s.Route.LastResort, HasPreferredRoute: time.Now().Before(outcome.ExpiresAt)})
	m.current.Store(&routeState{first, outcome, time.Now()})
	return nil
}

// startMarkerPath names a file that exists from a start until the director is ready.
func (m *Mode) startMarkerPath() string {
	return fmt.Sprint(m.Settings.Start.ControlSocket, ".route-", m.Settings.Start.ID, "-starting")
}

// markStart creates the marker, and reports whether the last run has become ready. Only then may a
// start renew the route unchecked, or a saru that keeps crashing would keep it preferred.
func (m *Mode) markStart() bool {
	f, err := os.OpenFile(m.startMarkerPath(), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	return err == nil && f.Close() == nil
}

// unmarkStart removes the marker. One that stays only costs the next start its renewal.
func (m *Mode) unmarkStart() { _ = os.Remove(m.startMarkerPath()) }

// Tasks returns the tasks that gather the facts, and keep the route.
func (m *Mode) Tasks(ctx context.Context, r *desired.Reconciler) []task.Task {
	m.runningCtx = ctx
	m.reconciler = r
	all := m.TasksForWatchingIPVS(m.setIPVSFault)
	if m.Settings.Start.UsesIPVS {
		all = append(all, task.Func{Name: "rules for routed services", Do: func(ctx context.Context) error {
			return services.WatchRoutedRules(ctx, m.Log, m.Settings.Load, m.Engine.SetFault, m.followServices)
		}})
		all = append(all,
			task.Func{Name: "end of syncd", Do: m.watchSyncdExit},
			task.Func{Name: "connections before the route", Do: m.restoreConnections})
	}
	if m.Settings.Start.FitPort != 0 {
		all = append(all, task.Func{Name: "/fit", Do: m.serveFitAtVIPs})
	}
	return append(all,
		task.Func{Name: "route", Do: m.keepRoute},
		task.Func{Name: "clients' packets", Do: m.watchTraffic},
		task.Func{Name: "stranded clients", Do: m.watchStrandedClients},
		task.Func{Name: "handover", Do: m.handOverOnRequest},
		task.Func{Name: "own probes", Do: m.probeSelf},
		task.Func{Name: "stray addresses", Do: m.watchStrayAddresses},
		task.Func{Name: "drain before a stop", Do: func(ctx context.Context) error {
			m.drainBeforeStop(ctx)
			<-ctx.Done()
			return nil
		}})
}

// KeepsKernelState also holds for a share that ends by an error, as it would at a crash. The same error
// may end saru on all directors. A restored snapshot has stale connections, so its route must go.
func (m *Mode) KeepsKernelState(isRestarting bool) bool {
	hasFailed := m.hasUndrainedRoute() && !isRestarting
	return m.Base.KeepsKernelState(isRestarting) || hasFailed
}

// Close implements mode.Mode.
func (m *Mode) Close(isRestarting bool) error {
	if m.leaveCluster != nil {
		m.leaveCluster()
	}
	if m.KeepsKernelState(isRestarting) {
		return nil
	}
	err := m.Base.Close(isRestarting)
	if m.isOpen {
		m.unmarkStart()
		err = errors.Join(err, m.interfaces.Close(m.Settings.Start.ID))
	}
	if m.counter != nil {
		err = errors.Join(err, m.counter.Close())
	}
	return errors.Join(err, m.guard.Close(), m.stopError)
}

// setIPVSFault passes on a report of services.WatchReadiness.
func (m *Mode) setIPVSFault(ctx context.Context, f fault.Fault) {
	m.Engine.SetFault(ctx, f)
	m.wasIPVSRead.Store(true)
}

// KernelObjects lists the guard.
func (m *Mode) KernelObjects(context.Context) []repair.Object { return m.guard.KernelObjects() }

// SetFilteredVIPs makes the guard cover vips.
func (m *Mode) SetFilteredVIPs(_ context.Context, _ *settings.Share, vips []netip.Prefix) error {
	return m.guard.SetVIPs(vips)
}

// followServices acts on a reading of IPVS.
func (m *Mode) followServices(all []services.RoutedService) {
	m.guard.FollowServices(all)
	m.withholdUnservedVIPs(all)
}

// RemoveLeftovers removes the routes, counters and guards of an earlier process that none of the shares has now.
func RemoveLeftovers(interfaces *advertise.Interfaces, all []*settings.Share) (removed []string, err error) {
	var counters, guards []string
	for _, s := range all {
		if s.HasNoFilter() {
			counters = append(counters, s.TableName())
		}
		if guard.IsNeeded(s) {
			guards = append(guards, s.TableName())
		}
	}
	oldRoutes, routesErr := interfaces.RemoveUnneeded()
	oldCounters, countersErr := meter.RemoveUnneededCounters(counters)
	oldGuards, guardsErr := guard.Tidy(settings.TablePrefix, guards)
	return slices.Concat(oldRoutes, oldCounters, oldGuards), errors.Join(routesErr, countersErr, guardsErr)
}
