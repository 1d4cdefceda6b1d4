package saru

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"saru/internal/gossip"
	"saru/internal/saru/api"
	"saru/internal/saru/engine"
	"saru/internal/saru/settings"
	"saru/membership"
	"saru/partition"
)

// eventsInStatus is how many of the latest events the status includes.
const eventsInStatus = 8

// configuredStatus returns the part of the status that needs no running share.
func (sh *share) configuredStatus() *api.Status {
	s := sh.settings()
	st := &api.Status{
		Cluster: s.Cluster, Node: s.Node, Role: s.Role(), Paths: []api.PathStatus{},
		Share:  api.ShareStatus{ID: s.ID, Addresses: []string{}, Interface: s.Interface, MAC: s.MAC.String(), Target: "local", Sense: s.Sense.String(), Total: s.Buckets},
		Filter: api.FilterStatus{Backend: s.Backend, XDP: s.XDP},
	}
	if s.IPVS {
		st.Share.Target = "ipvs"
	}
	st.Share.Mode = s.Mode.String()
	st.Share.Addresses = settings.VIPTexts(s.VIPs)
	if why := sh.reloadError.Load(); why != nil {
		st.ReloadRefused = *why
	}
	return st
}

// status collects the status from all parts of the share.
func (rs *runningShare) status(ctx context.Context) (*api.Status, error) {
	s, st := rs.settings, rs.share.configuredStatus()
	st.Share.Services, st.Share.ServicesWhy = serviceStatus(rs.current()), rs.planFollower.Obstacle()
	st.Share.Changing = rs.planFollower.IsChanging()
	snap, err := rs.engine.Status(ctx, st)
	if err != nil {
		return nil, fmt.Errorf("the engine does not answer: %w", err)
	}
	st.State, st.Why, st.Master = snap.State.String(), snap.Why, snap.Master
	st.Frozen, st.Overlap = snap.Frozen, api.OverlapOf(snap.Overlap)
	st.Epoch = uint64(snap.Epoch.Term)<<32 | uint64(snap.Epoch.Counter)
	st.Share.Buckets, st.Share.Assigned = snap.Open.Len(), snap.Assigned.Len()
	st.Share.Fraction = float64(st.Share.Buckets) / float64(s.Buckets)
	st.Share.LeaseMS, st.Share.LeaseLeftMS = api.Milliseconds(snap.Lease), api.Milliseconds(snap.LeaseLeft)
	rs.addMemberStatus(st, snap)
	if s.Mode.HasSingleOwner() {
		addOwnerStatus(st, &snap.Snapshot)
	}
	rs.addFilterStatus(st)
	if rs.mode != nil {
		rs.mode.addStatus(st)
	}
	st.Strangers, st.StrangerClaims = rs.lanWatcher.Conflicts.Recent(time.Now())
	st.Syncd = rs.syncdGate.Status()
	if rs.metrics != nil {
		st.MetricsWhy = rs.metrics.ListenFailure()
	}
	st.Notify, st.RequestsRefused = rs.notifier.Status(), rs.remoteServer.Refused()
	st.Limited = rs.limitCounts(snap.Limited)
	st.Changes, _ = rs.events.EventsAfter(0, eventsInStatus)
	return st, nil
}

// addMemberStatus lists the members: this node first, then the others by name.
func (rs *runningShare) addMemberStatus(st *api.Status, snap *engine.Report) {
	gossiped := rs.gossip.Members()
	found, probes := rs.prober.Status()
	st.Probes = probes
	st.Quorum = api.QuorumStatus{Policy: snap.Policy, Have: snap.Have, Need: snap.Need}
	for i, m := range snap.Members {
		if m.Name == "" { // Only the id can be read from a message of another version.
			m.Name = nameInGossip(gossiped, m.Node)
		}
		g := gossiped[m.Name]
		ms := api.MemberStatus{
			Name: m.Name, Addr: snap.Addrs[m.Node], Role: m.Role, State: m.State, Why: m.Why, Weight: m.Weight,
			Buckets: m.Open, SilentMS: api.Milliseconds(m.Silent), Version: g.Version, Clients: found[m.Name],
		}
		if m.Name == "" {
			ms.Name = m.Node.String()
		}
		if i == 0 {
			ms.Addr, ms.Version = rs.settings.Bind.Addr().String(), rs.process.Version
		}
		delete(gossiped, m.Name)
		st.Members = append(st.Members, ms)
	}
	for _, g := range gossiped {
		st.Members = append(st.Members, api.MemberStatus{
			Name: g.Name, Addr: g.Addr.Addr().String(), Role: g.Role, State: "unheard", Weight: g.Weight, Version: g.Version,
			Why: "seen in gossip, but no heartbeats arrive; are its UDP port and its frames blocked, or does its share.id differ?",
		})
	}
	slices.SortFunc(st.Members[1:], func(a, b api.MemberStatus) int { return cmp.Compare(a.Name, b.Name) })
}

// nameInGossip returns the name of a node that gossip knows, or "".
func nameInGossip(gossiped map[string]gossip.Peer, id membership.NodeID) string {
	for name := range gossiped {
		if membership.ID(name) == id {
			return name
		}
	}
	return ""
}

func (rs *runningShare) addFilterStatus(st *api.Status) {
	if rs.filter == nil {
		st.Filter.Backend = "none"
		return
	}
	f, err := rs.filter.Stats()
	if err != nil {
		st.Filter.Why = err.Error()
		return
	}
	o := &st.Filter
	o.Accepted, o.Dropped, o.Lapsed, o.Own, o.Silenced = f.Accepted, f.Dropped(), f.Lapsed, f.Own, f.Silenced
	o.Waiting, o.Overruns, o.Flushed, o.Bytes = f.Waiting, f.Overruns, f.Flushed, f.Bytes
	o.Leaks, o.Excess = f.Leaks, f.Flood
	o.Settling, o.Intact = f.Settling.Len(), f.Intact
	if f.OwnSender != nil {
		o.OwnSender = f.OwnSender.String()
	}
}

// serviceStatus lists the services that are divided differently from the share's default.
func serviceStatus(s *settings.Share) []api.ServiceStatus {
	own := partition.Division{Sense: s.Sense, Method: s.Method}
	list := []api.ServiceStatus{}
	for _, v := range s.Services {
		if v.Division != own {
			list = append(list, api.ServiceStatus{Service: v.String(), Sense: v.Division.String(), Why: v.Why})
		}
	}
	return list
}

// addOwnerStatus adds the single owner, and the reasons for choosing it. st must have its members.
func addOwnerStatus(st *api.Status, snap *membership.Snapshot) {
	st.Share.Prefer, st.Share.Failback, st.Share.Pinned = snap.Preference.Order, &snap.Preference.Failback, snap.Pinned
	for _, m := range st.Members {
		if m.Buckets > 0 && m.State != "foreign" {
			st.Share.Owner = m.Name
		}
	}
}

// limitCounts returns how often unauthenticated traffic hit each of saru's limits. Each limit
// also has a line in docs/reference.md and one in cmd/saru/limits_test.go, which compares the
// three lists.
func (rs *runningShare) limitCounts(e engine.LimitCounts) map[string]uint64 {
	connections, requests := rs.metrics.LimitCounts()
	streams, datagrams := rs.gossip.RateLimitDrops()
	var messages uint64
	for _, l := range rs.lans() {
		messages += l.Stats().Delayed
	}
	return map[string]uint64{
		"metrics_connections": connections,
		"metrics_requests":    requests,
		"gossip_connections":  streams,
		"gossip_datagrams":    datagrams,
		"claimants":           rs.lanWatcher.Conflicts.Overflows(),
		"lan_messages":        messages,
		"start_delay":         e.StartDelay,
		"unknown_senders":     e.UnknownSenders,
		"foreigners":          e.Rejections,
	}
}
