package mode

import (
	"context"
	"net/netip"

	"saru/internal/base/task"
	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/host/arp"
	"saru/internal/saru/host/services"
	"saru/internal/saru/lease/engine"
	"saru/internal/saru/lease/transport"
	"saru/internal/saru/settings"
	"saru/membership"
)

// This file has the steps that several modes take alike.

// KeepsKernelState reports whether a share that closes now leaves its kernel state. That is only
// for the exit: a filter that stays keeps the socket of the lease, which the next one needs.
func (m *Base) KeepsKernelState(isRestarting bool) bool {
	return m.KeepsKernelStateAtExit && !isRestarting
}

// OpenMulticastHeartbeatPath does not fail, because multicast is optional.
func (m *Base) OpenMulticastHeartbeatPath(c *engine.Config) {
	s := m.Settings.Start
	group, err := transport.OpenMulticast(s.BindAddr, transport.MulticastGroupOf(membership.ClusterID(s.ClusterName)), s.Keys)
	if err != nil {
		m.Log.Warn("cannot join the multicast group; heartbeats use the other paths", "err", err)
		return
	}
	c.HeartbeatPaths = append(c.HeartbeatPaths, group)
}

// ConfigureARP returns the share's configuration for an interface's ARP agent. Its functions need gossip,
// which is opened later.
func (m *Base) ConfigureARP(device string) arp.Config {
	return arp.Config{
		Device: device, FindHosts: m.FindHostsByGossip, IsVirtual: m.Host.IsVIP,
		OnStandInChanged: func(h arp.StandIn) { m.Gossip.SetLANHost(h.Addr, h.Role == arp.Client) },
	}
}

// FindHostsByGossip returns the hosts that the directors have named, and the directors' own addresses.
func (m *Base) FindHostsByGossip() (byRole map[arp.Role][]netip.Addr, directors []netip.Addr) {
	for _, a := range m.Settings.JoinAddrs() {
		directors = append(directors, a.Addr())
	}
	byRole = map[arp.Role][]netip.Addr{}
	for _, p := range m.Gossip.Members() {
		directors = append(directors, p.Addr.Addr())
		role := arp.Neighbour
		if p.IsLANHostClient {
			role = arp.Client
		}
		byRole[role] = append(byRole[role], p.LANHost)
	}
	return byRole, directors
}

// TasksForWatchingIPVS returns the tasks that look for missing services and real servers.
// setIPVSFault gets the fault of fault.SourceIPVS.
func (m *Base) TasksForWatchingIPVS(setIPVSFault func(context.Context, fault.Fault)) []task.Task {
	if !m.Settings.Start.UsesIPVS {
		return nil
	}
	return []task.Task{
		task.Func{Name: "IPVS readiness", Do: func(ctx context.Context) error {
			return services.WatchReadiness(ctx, m.Log, m.Settings.VIPs, m.CheckdMonitor, setIPVSFault)
		}},
		task.Func{Name: "services without servers", Do: func(ctx context.Context) error {
			return services.WatchEmptyServices(ctx, m.Log, m.Settings.VIPs, m.Host.ServiceReader, m.CheckdMonitor, m.Engine.SetFault)
		}},
		task.Func{Name: "addresses without services", Do: func(ctx context.Context) error {
			return services.WatchMissingServices(ctx, m.Settings.VIPs, m.Settings.LoadConfig, m.Host.ServiceReader, m.Engine.SetFault)
		}},
	}
}

// AddRoutesToStatus replaces the protocol's view of the other directors by that of their routes. The
// protocol's states depend on the lease and the quorum, which no routed packet does.
func (m *Base) AddRoutesToStatus(st *api.Status) {
	st.Share.Mode = settings.ModeRouted.String()
	for i := 1; i < len(st.Members); i++ {
		member := &st.Members[i]
		r := m.Reports.ReportOf(member.Name)
		if r == nil || r.Route == nil || member.State == "left" || member.State == "unreachable" {
			continue
		}
		member.Route = r.Route
		// Only the protocol knows that a ready director does not hear this one, and gives that as the reason.
		isReadyInBoth := member.State == membership.Ready.String() && r.State == member.State
		if member.State != "foreign" && member.State != "unheard" && !isReadyInBoth {
			member.State, member.StateReason = r.State, r.StateReason
		}
	}
	if m.Settings.Start.ElectsOwner() {
		return
	}
	for i := range st.Members {
		st.Members[i].OpenBuckets = 0
	}
	st.Share.TotalBuckets = 0
	st.Share.OpenBuckets = 0
	st.Share.AssignedBuckets = 0
	st.Share.OpenBucketFraction = 0
	st.BucketOverlap = nil
}
