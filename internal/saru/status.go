package saru

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"saru/internal/gossip"
	"saru/internal/metrics"
	"saru/internal/saru/api"
	"saru/internal/saru/engine"
	"saru/internal/saru/settings"
	"saru/membership"
	"saru/partition"
)

// changesShown is how many of the last events a Status has.
const changesShown = 8

// configuredStatus returns the part of the status that needs no running share.
func (d *daemon) configuredStatus() *api.Status {
	s := d.settings
	st := &api.Status{
		Cluster: s.Cluster, Node: s.Node, Role: s.Role(), Version: d.Version, Paths: []api.PathStatus{},
		Share:  api.ShareStatus{ID: s.ID, Addresses: []string{}, Interface: s.Interface, MAC: s.MAC.String(), Target: "local", Sense: s.Sense.String(), Total: s.Buckets},
		Filter: api.FilterStatus{Backend: s.Backend, XDP: s.XDP},
	}
	if s.IPVS {
		st.Share.Target = "ipvs"
	}
	st.Share.Mode = s.Mode.String()
	st.Share.Addresses = settings.VIPTexts(s.VIPs)
	if why := d.reloadError.Load(); why != nil {
		st.ReloadRefused = *why
	}
	return st
}

// status collects a Status.
func (d *daemon) status(ctx context.Context) (*api.Status, error) {
	s, st := d.settings, d.configuredStatus()
	st.Share.Services, st.Share.ServicesWhy = serviceStatus(d.current()), d.division.Why()
	st.Share.Changing = d.division.Changing()
	snap, err := d.engine.Status(ctx, st)
	if err != nil {
		return nil, fmt.Errorf("the engine does not answer: %w", err)
	}
	st.State, st.Why, st.Master = snap.State.String(), snap.Why, snap.Master
	st.Frozen, st.Overlap = snap.Frozen, api.OverlapOf(snap.Overlap)
	st.Epoch = uint64(snap.Epoch.Term)<<32 | uint64(snap.Epoch.Counter)
	st.Share.Buckets, st.Share.Assigned = snap.Open.Len(), snap.Assigned.Len()
	st.Share.Fraction = float64(st.Share.Buckets) / float64(s.Buckets)
	st.Share.LeaseMS, st.Share.LeaseLeftMS = api.Milliseconds(snap.Lease), api.Milliseconds(snap.LeaseLeft)
	d.memberStatus(st, snap)
	if s.Mode.HasSingleOwner() {
		ownerStatus(st, &snap.Snapshot)
	} else if d.trial != nil {
		st.Share.Using, st.Share.UsingWhy = d.trial.Result()
	}
	d.filterStatus(st)
	st.Strangers, st.StrangerClaims = d.watcher.Claims.Recent(time.Now())
	st.Syncd = d.gate.Status()
	if d.metrics != nil {
		st.MetricsWhy = d.metrics.ListenFailure()
	}
	st.Notify, st.RequestsRefused = d.notifier.Status(), d.remote.Refused()
	st.Limited = d.limited(snap.Limited)
	st.Changes, _ = d.events.After(0, changesShown)
	return st, nil
}

// memberStatus lists the members: this node first, then the others by name.
func (d *daemon) memberStatus(st *api.Status, snap *engine.Report) {
	gossiped := d.gossip.Members()
	found, probes := d.clients.Status()
	st.Probes = probes
	st.Quorum = api.QuorumStatus{Policy: snap.Policy, Have: snap.Have, Need: snap.Need}
	for i, m := range snap.Members {
		if m.Name == "" { // of another version's message only the id can be read
			m.Name = gossipName(gossiped, m.Node)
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
			ms.Addr, ms.Version = d.settings.Bind.Addr().String(), d.Version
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

// gossipName returns the name of a node that gossip knows, or "".
func gossipName(gossiped map[string]gossip.Peer, id membership.NodeID) string {
	for name := range gossiped {
		if membership.ID(name) == id {
			return name
		}
	}
	return ""
}

func (d *daemon) filterStatus(st *api.Status) {
	if d.filter == nil {
		st.Filter.Backend = "none"
		return
	}
	f, err := d.filter.Stats()
	if err != nil {
		st.Filter.Why = err.Error()
		return
	}
	o := &st.Filter
	o.Accepted, o.Dropped, o.Lapsed, o.Own, o.Silenced = f.Accepted, f.Dropped(), f.Lapsed, f.Own, f.Silenced
	if d.forward != nil {
		if to, err := d.forward.rules.Stats(); err != nil {
			o.Why = err.Error()
		} else {
			o.Forwarded, o.Copied = to.Forwarded, to.Copied
		}
	}
	o.Waiting, o.Overruns, o.Flushed, o.Bytes = f.Waiting, f.Overruns, f.Flushed, f.Bytes
	o.Leaks, o.Excess = f.Leaks, f.Flood
	o.Settling, o.Intact = f.Settling.Len(), f.Intact
	if f.OwnSender != nil {
		o.OwnSender = f.OwnSender.String()
	}
}

// serviceStatus lists the services that are not divided as the share is.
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

// scrapeWithin bounds how long a scrape waits for the engine.
const scrapeWithin = 3 * time.Second

// scrape serves the status as metrics.
func (d *daemon) scrape(s *metrics.Sink) error {
	ctx, cancel := context.WithTimeout(s.Context(), scrapeWithin)
	defer cancel()
	st, err := d.status(ctx)
	if err != nil {
		return err
	}
	d.addOthers(ctx, st)
	st.Scrape(s)
	return nil
}
