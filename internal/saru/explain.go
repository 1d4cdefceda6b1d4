package saru

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"saru/internal/daemon/control"
	"saru/internal/saru/api"
	"saru/internal/saru/routedmode/advertise"
	"saru/membership"
	"saru/partition"
	"saru/partition/nft"
)

// explainFlow returns which director accepts a flow, and why.
func (ls *lanShare) explainFlow(ctx context.Context, f partition.Flow) (*api.FlowExplanation, error) {
	s := ls.loadCurrentSettings()
	divider, err := partition.NewDivider(s.Plan())
	if err != nil {
		return nil, err
	}
	division, err := divider.Explain(f)
	if err != nil {
		return nil, err
	}
	e := &api.FlowExplanation{Explanation: division, TcpdumpCommand: fmt.Sprintf("tcpdump -eni %s '%s'", s.Interface, division.Capture)}
	e.LocalDirector.Node = s.NodeName
	var bucket membership.BucketInfo
	err = ls.engine.WithCore(ctx, func(c *membership.Core, now time.Duration) {
		bucket = c.Bucket(now, e.Bucket)
		e.LocalDirector.HasValidLease = c.Snapshot(now).LeaseLeft > 0
	})
	if err != nil {
		return nil, fmt.Errorf("the engine does not answer: %w", err)
	}
	if counts, err := ls.filter.Buckets(); err == nil && e.Bucket < len(counts) {
		e.LocalDirector.BucketPackets = toBucketPackets(counts[e.Bucket])
	}
	slices.Sort(bucket.Open)
	slices.Sort(bucket.Rest)
	e.Owner, e.Epoch = bucket.Owner, uint64(bucket.Epoch.Term)<<32|uint64(bucket.Epoch.Counter)
	e.NewFlowAcceptors, e.EstablishedFlowAcceptors = append([]string{}, bucket.Open...), append([]string{}, bucket.Rest...)
	e.LocalDirector.AdmitsNewFlows, e.LocalDirector.AdmitsEstablishedFlows = slices.Contains(e.NewFlowAcceptors, s.NodeName), slices.Contains(e.EstablishedFlowAcceptors, s.NodeName)
	return e, nil
}

// explainFlow names the directors among which the routers choose.
func (m *routedMode) explainFlow(ctx context.Context, f partition.Flow) (*api.FlowExplanation, error) {
	divider, err := partition.NewDivider(m.loadCurrentSettings().Plan())
	if err != nil {
		return nil, err
	}
	// This refuses a foreign address, and words the flow as in the other modes.
	division, err := divider.Explain(f)
	if err != nil {
		return nil, err
	}
	st, _, err := m.protocolStatus(ctx)
	if err != nil {
		return nil, err
	}
	directors, forwards := listRouterTargets(st.Members), st.Share.Route.State != string(advertise.Waiting)
	slices.Sort(directors)
	return &api.FlowExplanation{
		Explanation: partition.Explanation{Flow: division.Flow, Capture: division.Capture}, NewFlowAcceptors: directors, EstablishedFlowAcceptors: directors,
		TcpdumpCommand: fmt.Sprintf("tcpdump -ni any '%s'", division.Capture),
		LocalDirector:  api.LocalFlowExplanation{Node: st.Node, AdmitsNewFlows: forwards, AdmitsEstablishedFlows: forwards, Route: st.Share.Route},
	}, nil
}

// serveExplain answers GET /explain.
func (rs *runningShare) serveExplain(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	f, err := partition.ParseFlow(q.Get("proto"), q.Get("client"), q.Get("vip"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), queryTimeout)
	defer cancel()
	e, err := rs.mode.explainFlow(ctx, f)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	control.WriteJSON(w, e)
}

// bucketStatus returns each bucket's owner and packet counts.
func (ls *lanShare) bucketStatus(ctx context.Context) (*api.BucketTable, error) {
	counts, err := ls.filter.Buckets()
	if err != nil {
		return nil, err
	}
	b := &api.BucketTable{Node: ls.startSettings.NodeName, Buckets: make([]api.BucketStatus, len(counts))}
	err = ls.engine.WithCore(ctx, func(c *membership.Core, now time.Duration) {
		s := c.Snapshot(now)
		for i := range b.Buckets {
			b.Buckets[i] = api.BucketStatus{Bucket: i, Owner: c.Bucket(now, i).Owner, AdmitsNewFlows: s.Open.Has(i), AdmitsEstablishedFlows: s.Rest.Has(i), Packets: toBucketPackets(counts[i])}
		}
	})
	return b, err
}

func (*routedMode) bucketStatus(context.Context) (*api.BucketTable, error) {
	return nil, errRoutersDivide
}

// serveBuckets answers GET /buckets.
func (rs *runningShare) serveBuckets(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), queryTimeout)
	defer cancel()
	b, err := rs.mode.bucketStatus(ctx)
	writeResult(w, b, err)
}

func toBucketPackets(s nft.BucketStats) api.BucketPackets {
	return api.BucketPackets{NewFlowAdmitted: s.OpenOurs, NewFlowRefused: s.OpenForeign, EstablishedFlowAdmitted: s.RestOurs, EstablishedFlowRefused: s.RestForeign}
}
