package lanmode

import (
	"context"
	"fmt"
	"slices"
	"time"

	"saru/internal/saru/api"
	"saru/membership"
	"saru/partition"
	"saru/partition/nft"
)

// ExplainFlow returns which director accepts a flow, and why.
func (m *Mode) ExplainFlow(ctx context.Context, f partition.Flow) (*api.FlowExplanation, error) {
	s := m.Settings.Load()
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
	if m.spread != nil {
		m.spread.explainFlow(e, f.VIP.Addr())
		return e, nil
	}
	var bucket membership.BucketInfo
	err = m.Engine.WithCore(ctx, func(c *membership.Core, now time.Duration) {
		bucket = c.Bucket(now, e.Bucket)
		e.LocalDirector.HasValidLease = c.Snapshot(now).LeaseLeft > 0
	})
	if err != nil {
		return nil, fmt.Errorf("the engine does not answer: %w", err)
	}
	if counts, err := m.filter.Buckets(); err == nil && e.Bucket < len(counts) {
		e.LocalDirector.BucketPackets = toBucketPackets(counts[e.Bucket])
	}
	slices.Sort(bucket.Open)
	slices.Sort(bucket.Rest)
	e.Owner, e.Epoch = bucket.Owner, uint64(bucket.Epoch.Term)<<32|uint64(bucket.Epoch.Counter)
	e.NewFlowAcceptors, e.EstablishedFlowAcceptors = append([]string{}, bucket.Open...), append([]string{}, bucket.Rest...)
	e.LocalDirector.AdmitsNewFlows, e.LocalDirector.AdmitsEstablishedFlows = slices.Contains(e.NewFlowAcceptors, s.NodeName), slices.Contains(e.EstablishedFlowAcceptors, s.NodeName)
	return e, nil
}

// BucketStatus returns each bucket's owner and packet counts.
func (m *Mode) BucketStatus(ctx context.Context) (*api.BucketTable, error) {
	counts, err := m.filter.Buckets()
	if err != nil {
		return nil, err
	}
	b := &api.BucketTable{Node: m.Settings.Start.NodeName, ShareID: m.Settings.Start.ID, Buckets: make([]api.BucketStatus, len(counts))}
	err = m.Engine.WithCore(ctx, func(c *membership.Core, now time.Duration) {
		s := c.Snapshot(now)
		for i := range b.Buckets {
			b.Buckets[i] = api.BucketStatus{Bucket: i, Owner: c.Bucket(now, i).Owner, AdmitsNewFlows: s.Open.Has(i), AdmitsEstablishedFlows: s.Rest.Has(i), Packets: toBucketPackets(counts[i])}
		}
	})
	return b, err
}

func toBucketPackets(s nft.BucketStats) api.BucketPackets {
	return api.BucketPackets{NewFlowAdmitted: s.OpenOurs, NewFlowRefused: s.OpenForeign, EstablishedFlowAdmitted: s.RestOurs, EstablishedFlowRefused: s.RestForeign}
}
