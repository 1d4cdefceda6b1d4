package lanmode

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"saru/internal/base/prefix"
	"saru/internal/base/printable"
	"saru/internal/base/task"
	"saru/internal/config"
	"saru/internal/daemon/eventlog"
	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/host/arp"
	"saru/internal/saru/host/services"
	"saru/internal/saru/lanmode/spread"
	"saru/internal/saru/mode/guard"
	"saru/internal/saru/settings"
	"saru/internal/saru/verdict"
	"saru/membership"
	"saru/partition"
	"saru/partition/lan"
)

// spreadMode implements mode spread, whose rules package spread has.
type spreadMode struct {
	common *Mode
	// guard is nil unless the share uses IPVS.
	guard  *guard.Keeper
	routes spread.RouteWatch
	// holdings is the engine's last list, after whose change dealRequests gets a value.
	holdings     atomic.Pointer[[]membership.Holding]
	dealRequests chan struct{}
	// current is never nil.
	current atomic.Pointer[dealState]
	// mu is held during updateDeal.
	mu sync.Mutex
}

// A dealState is a deal, and what it was made from.
type dealState struct {
	spread.Deal
	settings *settings.Share
	holdings *[]membership.Holding
	// byAddr lets the answer to each request find its address.
	byAddr prefix.Map[spread.Address]
}

func newSpreadMode(common *Mode) *spreadMode {
	m := &spreadMode{common: common, dealRequests: make(chan struct{}, 1)}
	m.holdings.Store(new([]membership.Holding))
	m.current.Store(&dealState{holdings: m.holdings.Load()})
	// Attaching XDP may take the link down, which only a director without clients can afford.
	common.FastPath.AllowXDPWhile(func() bool { return !common.hasHadBuckets.Load() })
	return m
}

func (m *spreadMode) open() (_ deliveryHooks, err error) {
	if m.guard, err = guard.OpenKeeper(m.common.Log, m.common.Settings); err != nil {
		return deliveryHooks{}, config.ListenErrorf(err, "share.mode = %q: %w", settings.ModeSpread, err)
	}
	return deliveryHooks{
		kernelObjects: m.guard.KernelObjects(),
		configureLAN:  func(c *lan.Config) { c.AnswersFor = m.noteRequestAndAnswer },
		onOpenBucketsChanged: func(all []membership.Holding) {
			m.holdings.Store(new(slices.Clone(all)))
			task.Wake(m.dealRequests)
		},
		wrapPlanLoader: func(k services.PlanLoader) services.PlanLoader {
			prepareFilter := k.PreparePlan
			k.PreparePlan = func(ctx context.Context, from, to partition.Plan) error {
				if err := m.guard.SetVIPs(from.VIPs); err != nil {
					return err
				}
				return prepareFilter(ctx, from, to)
			}
			return k
		},
	}, nil
}

func (m *spreadMode) isOwn(a netip.Addr) bool {
	found, _ := m.current.Load().byAddr.Get(a)
	return found.Director == m.common.Settings.Start.NodeName
}

// isRouter reports whether a request comes from a default router. With IPv6 a router asks from its
// link-local address, which a static default route need not name, so its MAC counts too.
//
// BUG(spread): If an IPv6 router has resolved a virtual IP while the directors were starting, a missing
// route may be reported only after it has lost that entry, or by the count of clients.
func (m *spreadMode) isRouter(sender netip.Addr, host [6]byte) bool {
	port := m.common.linkChecker
	if port.RoleOf(sender) == arp.Router {
		return true
	}
	return sender.Is6() && sender.IsLinkLocalUnicast() && host != [6]byte{} && host == port.RouterMAC(false)
}

// noteRequestAndAnswer reports whether this director answers sender's request for addr.
func (m *spreadMode) noteRequestAndAnswer(addr, sender netip.Addr, host [6]byte) bool {
	found, _ := m.current.Load().byAddr.Get(addr)
	isFromRouter := m.isRouter(sender, host)
	switch {
	case found.IsNextHop && isFromRouter:
		m.routes.NoteRequestForNextHop(addr)
	case found.IsNextHop, !found.IsSingleIP():
	case isFromRouter:
		m.routes.NoteRequestOfRouter(time.Now(), addr)
	default:
		m.routes.NoteRequestOfHost(time.Now(), addr, sender)
	}
	return m.isOwn(addr)
}

func (m *spreadMode) tasks() []task.Task {
	common := m.common
	all := []task.Task{task.Func{Name: "deal", Do: m.followDeal}, task.Func{Name: "router's route", Do: m.watchRoute}}
	if common.Settings.Start.UsesIPVS {
		all = append(all, task.Func{Name: "rules for services", Do: func(ctx context.Context) error {
			return services.WatchRoutedRules(ctx, common.Log, common.Settings.Load, common.Engine.SetFault, m.guard.FollowServices)
		}})
	}
	return all
}

// followDeal keeps the deal current until ctx ends. The other directors' reports change unannounced.
func (m *spreadMode) followDeal(ctx context.Context) error {
	for ctx.Err() == nil && m.updateDeal(ctx) == nil {
		select {
		case <-ctx.Done():
		case <-m.dealRequests:
		case <-time.After(task.UntilNextPeriod(time.Second)):
		}
	}
	return nil
}

// updateDeal follows the settings and the buckets, and announces the result. It fails only when ctx has ended.
func (m *spreadMode) updateDeal(ctx context.Context) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	common, old := m.common, m.current.Load()
	next := &dealState{Deal: old.Deal, settings: common.Settings.Load(), holdings: m.holdings.Load()}
	if next.settings != old.settings {
		next.Deal = spread.NewDeal(next.settings.VIPs, next.settings.NextHops)
		groups := next.Groups()
		if err := common.Engine.WithCore(ctx, func(c *membership.Core, now time.Duration) { c.SetBucketGroups(now, groups) }); err != nil {
			return err
		}
		common.Reports.RequestRenewal()
	}
	own := slices.SortedFunc(slices.Values(next.settings.ListLANAddresses()), netip.Prefix.Compare)
	next.Deal = next.WithHolders(*next.holdings, func(director string) []netip.Prefix {
		if r := m.findReportOf(director); r != nil && !slices.Equal(r.Addresses, own) {
			return r.Addresses
		}
		return nil
	})
	for _, a := range next.Deal {
		next.byAddr.Set(a.Prefix, a)
	}
	m.current.Store(next)
	switch {
	case spread.HasOtherGained(*old.holdings, *next.holdings):
		// After a split or a stall, hosts may have that director's MAC for an address that stays here.
		common.requestVIPAnnouncement()
	case !slices.Equal(next.Deal, old.Deal):
		// If both sides of a split announced every address, clients would alternate between them.
		for _, a := range common.announcers {
			a.AnnounceNew()
		}
	}
	m.logGains(old.Deal, next.Deal)
	return nil
}

// findReportOf returns nil for this director, and for one whose report is unknown.
func (m *spreadMode) findReportOf(director string) *verdict.Spread {
	if r := m.common.Reports.ReportOf(director); r != nil {
		return r.Spread
	}
	return nil
}

func (m *spreadMode) logGains(old, next spread.Deal) {
	self := m.common.Settings.Start.NodeName
	had := old.ListAddressesOf(self)
	gained := slices.DeleteFunc(next.ListAddressesOf(self), func(p netip.Prefix) bool { return slices.Contains(had, p) })
	if len(gained) > 0 {
		m.common.Log.Info("this director now answers for " + settings.JoinVIPs(gained))
		m.common.Events.Note(eventlog.KindLAN, "%s now answers for %s", self, settings.JoinVIPs(gained))
	}
}

// listServedVIPs returns the virtual IPs of which this director has lately served a client.
func (m *spreadMode) listServedVIPs() (served []netip.Addr) {
	for service, facts := range m.common.Handshakes.Findings().FactsByService {
		if time.Since(facts.ServedAt) < spread.ClientMemory {
			served = append(served, service.Addr())
		}
	}
	slices.SortFunc(served, netip.Addr.Compare)
	return slices.Compact(served)
}

// watchRoute warns if the next hops get no clients, until ctx ends.
func (m *spreadMode) watchRoute(ctx context.Context) error {
	common := m.common
	for reported := (fault.Fault{Source: fault.SourceRouters}); task.AwaitNextPeriod(ctx, time.Second); {
		state, served := m.current.Load(), m.listServedVIPs()
		servedElsewhere := map[netip.Addr]bool{}
		for _, h := range *m.holdings.Load() {
			if r := m.findReportOf(h.Name); r != nil {
				for _, vip := range r.ServedThroughNextHops {
					servedElsewhere[vip] = true
				}
			}
		}
		clients := common.Handshakes.Findings().Summary.CountByAddr
		unrouted := m.routes.FindUnrouted(time.Now(), state.Deal, common.Settings.Start.NodeName, func(vip netip.Addr) spread.Traffic {
			return spread.Traffic{IsServedHere: slices.Contains(served, vip), IsServedElsewhere: servedElsewhere[vip], Clients: clients[vip]}
		})
		f := fault.Fault{Source: fault.SourceRouters}
		if len(unrouted) > 0 {
			f.Impact = "one director carries all clients of " + printable.JoinAbbreviated(printable.Strings(unrouted))
			f.Message = "the next hops get no traffic, because the router has no route through them"
			vip := netip.PrefixFrom(unrouted[0], unrouted[0].BitLen())
			f.Remedy = fmt.Sprintf("add the route, on Linux with '%s' and '%s'", state.settings.FormatLinuxHashPolicy(vip.Addr().Is6()), state.settings.FormatLinuxRoute(vip))
		}
		if f != reported {
			reported = f
			common.Engine.SetFault(ctx, f)
			common.Reports.RequestRenewal()
		}
	}
	return nil
}

// report returns what the other directors need to know.
func (m *spreadMode) report() *verdict.Spread {
	s := m.common.Settings.Load()
	r := &verdict.Spread{Addresses: s.ListLANAddresses()}
	if len(s.NextHops) > 0 {
		r.ServedThroughNextHops = slices.DeleteFunc(m.listServedVIPs(), m.isOwn)
	}
	return r
}

func (m *spreadMode) addStatus(st *api.Status) {
	st.Filter.Backend = "none"
	st.Share.Spread.Guard = m.guard.Status()
}

// addDeal adds which director has which address. It asks the kernel nothing.
func (m *spreadMode) addDeal(st *api.Status) {
	st.Share.Spread = &api.SpreadStatus{Addresses: []api.DealtAddress{}}
	for _, a := range m.current.Load().Deal {
		st.Share.Spread.Addresses = append(st.Share.Spread.Addresses, api.DealtAddress{Addr: settings.VIPText(a.Prefix), IsNextHop: a.IsNextHop, Director: a.Director})
	}
	for _, peer := range m.common.Gossip.Members() {
		if peer.MAC != "" && peer.Name != m.common.Settings.Start.NodeName {
			st.Share.Spread.PeerMACs = append(st.Share.Spread.PeerMACs, peer.MAC)
		}
	}
	slices.Sort(st.Share.Spread.PeerMACs)
}

// explainFlow names the directors that a flow can reach.
func (m *spreadMode) explainFlow(e *api.FlowExplanation, vip netip.Addr) {
	state := m.current.Load()
	own, _ := state.byAddr.Get(vip)
	directors := []string{own.Director}
	for _, hop := range state.ListNextHopsFor(vip) {
		directors = append(directors, hop.Director)
	}
	slices.Sort(directors)
	directors = slices.DeleteFunc(slices.Compact(directors), func(name string) bool { return name == "" })
	e.Explanation = partition.Explanation{Flow: e.Flow, Capture: e.Capture}
	e.Owner, e.IsSpread = own.Director, true
	e.NewFlowAcceptors, e.EstablishedFlowAcceptors = directors, directors
	e.LocalDirector.AdmitsNewFlows, e.LocalDirector.AdmitsEstablishedFlows = true, true
}

func (m *spreadMode) close() error { return m.guard.Close() }
