package saru

import (
	"context"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"saru/internal/base/task"
	"saru/internal/config"
	"saru/internal/daemon/eventlog"
	"saru/internal/kernel/nl"
	"saru/internal/netif"
	"saru/internal/saru/fault"
	"saru/internal/saru/fitness/addrloss"
	"saru/internal/saru/settings"
	"saru/membership"
)

const (
	// hostNetworkInterval is how often the default routes are compared with the other directors' reports.
	hostNetworkInterval = time.Second
	// minHostNetworkPause is the least time between two readings, however much changes.
	minHostNetworkPause = 50 * time.Millisecond
)

// hostNetwork is what a share knows of this machine's own addresses and default routes. It outlasts
// a restart of the share, since a recreated interface comes without them.
type hostNetwork struct {
	// Only watchHostNetwork uses the watchers.
	addresses addrloss.AddressWatcher
	routes    addrloss.RouteWatcher

	wasReloaded   atomic.Bool
	lacksBindAddr atomic.Bool
	// failsClients means that a lost address or route keeps answers from some clients.
	failsClients atomic.Bool
	// defaultRoutes names the families for this director's report.
	defaultRoutes atomic.Pointer[[]string]
}

func (h *hostNetwork) listDefaultRoutes() []string {
	if names := h.defaultRoutes.Load(); names != nil {
		return slices.Clone(*names)
	}
	return nil
}

// watchHostNetwork reports the loss of an own address or a default route, until ctx ends. changes
// gets a value when the kernel reports a change.
func (rs *runningShare) watchHostNetwork(ctx context.Context, changes <-chan struct{}) error {
	reported := map[fault.Source]fault.Fault{}
	var reading hostNetworkReading
	for {
		faults, err := rs.checkHostNetwork(ctx, &reading)
		if err != nil && ctx.Err() == nil {
			rs.log.Debug("cannot read the host's network", "err", err)
		}
		// New faults come first, so that the director is not fit for a moment in between.
		for _, isActive := range []bool{true, false} {
			for _, f := range faults {
				if f.IsActive() == isActive && f != reported[f.Source] {
					reported[f.Source] = f
					rs.engine.SetFault(ctx, f)
				}
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changes:
			task.Pause(ctx, minHostNetworkPause-time.Since(reading.readAt))
		case <-time.After(task.UntilNextPeriod(hostNetworkInterval)):
		}
	}
}

// A hostNetworkReading is the host's links and addresses as the kernel had them at readAt.
type hostNetworkReading struct {
	readAt        time.Time
	interfaces    []addrloss.Interface
	lacksBindAddr bool
}

// refresh reads the links and addresses again. After an error the reading stays as it was.
func (r *hostNetworkReading) refresh(s *settings.Share, shares []*settings.Share) error {
	now := time.Now()
	interfaces, err := addrloss.ReadInterfaces(s, shares)
	if err != nil {
		return err
	}
	*r = hostNetworkReading{now, interfaces, isAddrGone(s.BindAddr.Addr())}
	return nil
}

// checkHostNetwork returns the faults of the own addresses and of the default routes. It refreshes
// reading if that is outdated.
func (rs *runningShare) checkHostNetwork(ctx context.Context, reading *hostNetworkReading) ([]fault.Fault, error) {
	h := &rs.share.hostNetwork
	s := rs.loadCurrentSettings()
	now := time.Now()
	shares := rs.share.acceptedConfig.Load().Shares
	if h.wasReloaded.Load() || rs.reconciler.IsOutdated(reading.readAt) {
		if err := reading.refresh(s, shares); err != nil {
			return nil, err
		}
	}
	interfaces := reading.interfaces
	snap, err := rs.engine.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	if h.wasReloaded.Swap(false) {
		h.addresses.ForgetLost(s, interfaces)
		h.routes.Expect(nil)
	}
	lost := h.addresses.Update(s, interfaces)
	rs.putVIPsBehindOwnAddrs(interfaces)
	h.lacksBindAddr.Store(reading.lacksBindAddr)

	if !snap.Assigned.Empty() && (s.OwnerNetwork != nil || rs.notifier.MayStartServer()) {
		h.routes.MayHaveRoleRoutes = true
	}
	own, err := h.routes.Update(now, s)
	if err != nil {
		return nil, err
	}
	if !slices.Equal(own, h.listDefaultRoutes()) {
		h.defaultRoutes.Store(&own)
		task.Wake(rs.reports.renewalRequests)
	}
	peers := snap.Members[1:]
	rs.expectDefaultRoutesOf(peers)
	routeFault := fault.Fault{Source: fault.SourceDefaultRoute}
	// A route goes with its address and its link, whose faults name the cause.
	if len(lost) == 0 && !slices.ContainsFunc(interfaces, func(in addrloss.Interface) bool { return !in.IsUp }) {
		routeFault = h.routes.FindFault(now, shares, rs.sendsAnswers)
	}
	if routeFault.IsActive() && !h.failsClients.Load() {
		// The others may have lost their routes too, and their reports take seconds to come by themselves.
		rs.fetchReportsOf(ctx, peers)
		rs.expectDefaultRoutesOf(peers)
		routeFault = h.routes.FindFault(now, shares, rs.sendsAnswers)
	}
	addressFault := addrloss.DescribeLostAddrs(s, lost, h.lacksBindAddr.Load(), h.routes.HasLostRoute())
	h.failsClients.Store(addressFault.FailsClients || routeFault.FailsClients)
	return []fault.Fault{addressFault, routeFault}, nil
}

// sendsAnswers reports whether the answers to clients leave from this director. Under direct routing
// and tunnelling the real servers send them.
func (rs *runningShare) sendsAnswers() bool {
	s := rs.loadCurrentSettings()
	if !s.UsesIPVS || s.RealServerSide != nil {
		return true
	}
	// Mode single needs no [share.inside] for LVS-NAT.
	hasNATServer, err := rs.process.serviceReader.HasNATServer(s.VIPs, netip.Addr.IsValid)
	if err != nil {
		rs.log.Debug("cannot read the real servers in IPVS", "err", err)
	}
	return hasNATServer
}

// expectDefaultRoutesOf tells the watcher in which families other directors have default routes, if
// there is a report of any.
func (rs *runningShare) expectDefaultRoutesOf(peers []membership.MemberInfo) {
	var families []string
	isKnown := false
	for _, m := range peers {
		if r := rs.reports.reportOf(m.Name); r != nil && m.Heard && m.Role == "director" {
			families = append(families, r.DefaultRoutes...)
			isKnown = true
		}
	}
	if isKnown {
		rs.share.hostNetwork.routes.Expect(families)
	}
}

// putVIPsBehindOwnAddrs makes an own address that has come back the primary one again.
func (rs *runningShare) putVIPsBehindOwnAddrs(interfaces []addrloss.Interface) {
	if rs.ownerNetwork == nil {
		return
	}
	for _, in := range interfaces {
		moved, err := rs.process.ownerNetworks.AddAgain(in.Name, rs.share.hostNetwork.addresses.FindMisplacedVIPs(in))
		if err != nil {
			rs.log.Debug("cannot make the own address the primary one", "interface", in.Name, "err", err)
		}
		if moved > 0 {
			rs.log.Info("made the own address the primary one again", "interface", in.Name)
			rs.events.Note(eventlog.KindKernelState, "made the own address of %s the primary one again", in.Name)
			// The kernel has deleted the routes that have a virtual address as their source.
			rs.ownerNetwork.Update()
		}
	}
}

// isAddrGone reports whether no interface has an address.
func isAddrGone(a netip.Addr) bool {
	// This spares the usual case a list of all addresses.
	if route, _ := nl.FindRoute(a, nil); route.IsLocal {
		return false
	}
	_, err := netif.FirstOwnAddr("cluster.bind", []netip.Addr{a})
	return config.IsNotReady(err)
}

// lacksGossipForLostAddr reports whether gossip with a member fails because it, or this node, has
// lost the address of cluster.bind.
func (rs *runningShare) lacksGossipForLostAddr(name string) bool {
	return rs.share.hostNetwork.lacksBindAddr.Load() || rs.prober.LacksBindAddr(name)
}
