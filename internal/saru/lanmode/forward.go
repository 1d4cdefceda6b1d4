package lanmode

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"saru/internal/base/task"
	"saru/internal/config"
	"saru/internal/desired"
	"saru/internal/saru/api"
	"saru/internal/saru/fitness/prober"
	"saru/internal/saru/host/services"
	"saru/internal/saru/lanmode/filter"
	"saru/internal/saru/settings"
	"saru/membership"
	"saru/partition"
	"saru/partition/forward"
	"saru/partition/nft"
)

// routeRenewalInterval is how often the routes are renewed, which is twice within nft.RoutesTTL. The
// other directors' MACs are read again at every second renewal.
const routeRenewalInterval = 500 * time.Millisecond

// forwardMode implements mode forward. Its rules pass each frame on to the director that
// serves the frame's bucket.
type forwardMode struct {
	common    *Mode
	forwarder *forward.Forwarder
	// holdingsChanged wakes updateRoutes.
	holdingsChanged chan struct{}
	// macByDirector holds each director's last known MAC. forwardForLastLease needs them after the engine has
	// stopped.
	macByDirector map[string]nft.MAC
	// lastRoutes spares a mere renewal the computing of routes.
	lastRoutes computedRoutes

	mu sync.Mutex
	// holdings lists each director's buckets, beginning with this director's.
	holdings []membership.Holding
}

// computedRoutes holds routes, and what they were computed from.
type computedRoutes struct {
	routes        nft.Routes
	holdings      []membership.Holding
	macByDirector map[string]nft.MAC
}

func newForwardMode(common *Mode) *forwardMode {
	return &forwardMode{common: common, holdingsChanged: make(chan struct{}, 1), macByDirector: map[string]nft.MAC{}}
}

func (m *forwardMode) open() (deliveryHooks, error) {
	var program forward.Program
	if f := filter.AsBPF(m.common.filter); f != nil {
		program = f
	}
	rules, err := forward.Open(m.common.Settings.Load().FilterConfig(), program)
	if err != nil {
		return deliveryHooks{}, config.ListenErrorf(err, "share.mode = %q: %w", settings.ModeForward, err)
	}
	m.forwarder = rules
	filter.BeforeLeavingBPF(m.common.filter, func() {
		if err := rules.ReplaceProgram(); err != nil {
			m.common.Log.Error("cannot install the rules that forward packets to other directors", "err", err)
		}
	})
	return deliveryHooks{
		kernelRules: []desired.Object{rules}, onOpenBucketsChanged: m.setHoldings, wrapPlanLoader: m.wrapPlanLoader,
		beforeFilterCloses: m.forwardForLastLease,
	}, nil
}

// tasks returns the tasks that forward frames, and that test the master's forwarding.
func (m *forwardMode) tasks() []task.Task {
	common := m.common
	check := &prober.ForwardingCheck{
		Engine: common.Engine, Settings: common.Settings.Load, CommonVIPs: common.AddressLists.FindCommonVIPs, LosesOwnPackets: common.linkChecker.HasLostRequests,
		Monitor: common.Prober, ReportOf: common.Reports.ReportOf,
	}
	return []task.Task{task.Func{Name: "forwarding", Do: m.updateRoutes}, task.Func{Name: "forwarding check", Do: check.Run}}
}

func (m *forwardMode) addStatus(st *api.Status) {
	if st.Filter.ReadError != "" {
		return // The filter's own error is the one to show.
	}
	if stats, err := m.forwarder.Stats(); err != nil {
		st.Filter.ReadError = err.Error()
	} else {
		st.Filter.ForwardedPackets, st.Filter.ForwardedFragments = stats.Forwarded, stats.Copied
	}
}

// forwardForLastLease forwards all frames to the other directors for one more lease. Hosts on the
// LAN send to this director until they have heard of the next master.
func (m *forwardMode) forwardForLastLease() error {
	all := m.copyHoldings()
	// An orderly stop has already waited for the last packet.
	if len(all) <= 1 || m.common.departure.isOver.Load() {
		return nil
	}
	err := m.forwarder.Set(m.routesFor(membership.Holding{}, all[1:]))
	if f := filter.AsBPF(m.common.filter); f != nil {
		// The program would not hand on a packet that it admits.
		_ = f.Apply(nft.Desired{}) // It fails only if all buckets are closed already.
	}
	time.Sleep(m.common.Settings.Start.Lease)
	return err
}

func (m *forwardMode) close() error {
	if m.forwarder == nil {
		return nil
	}
	return m.forwarder.Close()
}

// setHoldings records each director's buckets. It never blocks.
func (m *forwardMode) setHoldings(all []membership.Holding) {
	m.mu.Lock()
	m.holdings = append(m.holdings[:0], all...)
	m.mu.Unlock()
	task.Wake(m.holdingsChanged)
}

func (m *forwardMode) copyHoldings() []membership.Holding {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.holdings)
}

// updateRoutes keeps the rules' routes current, and renews them before they expire, until
// ctx ends. It logs an error once, not at each retry.
func (m *forwardMode) updateRoutes(ctx context.Context) error {
	lastError := ""
	for renewals := 0; ; {
		isRefreshDue := false
		select {
		case <-ctx.Done():
			return nil
		case <-m.holdingsChanged:
			// If no bucket has moved, some director has a new MAC.
			isRefreshDue = slices.Equal(m.copyHoldings(), m.lastRoutes.holdings)
		case <-time.After(task.UntilNextPeriod(routeRenewalInterval)):
			renewals++
			isRefreshDue = renewals%2 == 0
		}
		switch err := m.forwarder.Set(m.currentRoutes(ctx, isRefreshDue)); {
		case err == nil:
			lastError = ""
		case err.Error() != lastError:
			lastError = err.Error()
			m.common.Log.Error("cannot update the rules that forward packets to other directors", "err", err)
		}
	}
}

// refreshMACs reads the directors' MACs from their heartbeats. Gossip has those of directors
// of versions up to 0.2.0 whose frames do not arrive.
func (m *forwardMode) refreshMACs(ctx context.Context, all []membership.Holding) {
	heard, err := m.common.Engine.MACsByDirector(ctx)
	if err != nil {
		return // The call fails only when ctx has ended.
	}
	for name, p := range m.common.Gossip.Members() {
		if mac, err := net.ParseMAC(p.MAC); err == nil && len(mac) == 6 {
			m.macByDirector[name] = nft.MAC(mac)
		}
	}
	for name, mac := range heard {
		m.macByDirector[name] = mac
	}
	maps.DeleteFunc(m.macByDirector, func(name string, _ nft.MAC) bool {
		return !slices.ContainsFunc(all, func(h membership.Holding) bool { return h.Name == name })
	})
}

// currentRoutes returns the forwarding routes for the buckets that each director has open now.
// It waits for the engine only if refresh is set or a MAC is missing, because clients' packets
// are lost until a moved bucket has its route.
func (m *forwardMode) currentRoutes(ctx context.Context, refresh bool) nft.Routes {
	all := m.copyHoldings()
	if len(all) == 0 {
		return nft.Routes{}
	}
	if refresh || slices.ContainsFunc(all[1:], func(h membership.Holding) bool { return m.macByDirector[h.Name] == nft.MAC{} }) {
		m.refreshMACs(ctx, all)
	}
	if last := &m.lastRoutes; !slices.Equal(all, last.holdings) || !maps.Equal(m.macByDirector, last.macByDirector) {
		*last = computedRoutes{m.routesFor(all[0], all[1:]), all, maps.Clone(m.macByDirector)}
	}
	routes := m.lastRoutes.routes
	// A drain or a stop looks for the packets that still come to a former master.
	routes.AreWatched = !m.common.Engine.AnswersForVIPs()
	return routes
}

// routesFor returns routes that keep the buckets of own here, and forward the others' buckets.
// A director whose MAC is unknown is left out.
func (m *forwardMode) routesFor(own membership.Holding, others []membership.Holding) nft.Routes {
	var directors []forward.Director
	for _, h := range others {
		if mac, known := m.macByDirector[h.Name]; known {
			directors = append(directors, forward.Director{MAC: mac, Open: h.Open, Rest: h.Rest})
		}
	}
	routes := forward.RoutesOf(own.Open, own.Rest, directors)
	if m.common.Settings.Start.KeepsLocalConns() {
		routes.AlsoRest = forward.AlsoRestOf(routes, directors)
	}
	return routes
}

// wrapPlanLoader returns a PlanLoader that loads each new plan into the forwarding rules as
// well as into the filter.
func (m *forwardMode) wrapPlanLoader(filter services.PlanLoader) services.PlanLoader {
	return services.PlanLoader{
		PreparePlan: func(ctx context.Context, from, to partition.Plan) error {
			return errors.Join(filter.PreparePlan(ctx, from, to), m.forwarder.Prepare(from, to))
		},
		ReplacePlan: replanFilterAndForwarder(filter.ReplacePlan, m.forwarder.Replan),
	}
}

// replanFilterAndForwarder applies a plan to the filter, then to the forwarding rules. If only the
// filter changes, it returns nft.ErrUnknown so that the share stays closed. The other
// directors still assume the old division.
func replanFilterAndForwarder(filter, forward func(partition.Plan) error) func(partition.Plan) error {
	return func(p partition.Plan) error {
		if err := filter(p); err != nil {
			return err
		}
		if err := forward(p); err != nil {
			return fmt.Errorf("%w: %w", nft.ErrUnknown, err)
		}
		return nil
	}
}
