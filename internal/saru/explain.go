package saru

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"saru/internal/control"
	"saru/internal/saru/api"
	"saru/membership"
	"saru/partition"
	"saru/partition/nft"
)

// explain returns which director accepts a flow, and why.
func (rs *runningShare) explain(ctx context.Context, f partition.Flow) (*api.Explanation, error) {
	s := rs.current()
	if len(s.VIPs) == 0 {
		return nil, errNoShare
	}
	divider, err := partition.NewDivider(s.Plan())
	if err != nil {
		return nil, err
	}
	division, err := divider.Explain(f)
	if err != nil {
		return nil, err
	}
	e := &api.Explanation{Explanation: division, Tcpdump: fmt.Sprintf("tcpdump -eni %s '%s'", s.Interface, division.Capture)}
	e.Here.Node = s.Node
	var bucket membership.BucketInfo
	err = rs.engine.Do(ctx, func(c *membership.Core, now time.Duration) {
		bucket = c.Bucket(now, e.Bucket)
		e.Here.Lease = c.Snapshot(now).LeaseLeft > 0
	})
	if err != nil {
		return nil, fmt.Errorf("the engine does not answer: %w", err)
	}
	if counts, err := rs.filter.Buckets(); err == nil && e.Bucket < len(counts) {
		e.Here.Packets = bucketPackets(counts[e.Bucket])
	}
	slices.Sort(bucket.Open)
	slices.Sort(bucket.Rest)
	e.Owner, e.Epoch = bucket.Owner, uint64(bucket.Epoch.Term)<<32|uint64(bucket.Epoch.Counter)
	e.Open, e.Rest = append([]string{}, bucket.Open...), append([]string{}, bucket.Rest...)
	e.Here.Open, e.Here.Rest = slices.Contains(e.Open, s.Node), slices.Contains(e.Rest, s.Node)
	return e, nil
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
	e, err := rs.explain(ctx, f)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	control.WriteJSON(w, e)
}

// bucketStatus returns each bucket's owner and packet counts.
func (rs *runningShare) bucketStatus(ctx context.Context) (*api.Buckets, error) {
	if rs.filter == nil {
		return nil, errNoShare
	}
	counts, err := rs.filter.Buckets()
	if err != nil {
		return nil, err
	}
	b := &api.Buckets{Node: rs.settings.Node, Buckets: make([]api.BucketStatus, len(counts))}
	err = rs.engine.Do(ctx, func(c *membership.Core, now time.Duration) {
		s := c.Snapshot(now)
		for i := range b.Buckets {
			b.Buckets[i] = api.BucketStatus{Bucket: i, Owner: c.Bucket(now, i).Owner, Open: s.Open.Has(i), Rest: s.Rest.Has(i), Count: bucketPackets(counts[i])}
		}
	})
	return b, err
}

// serveBuckets answers GET /buckets.
func (rs *runningShare) serveBuckets(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), queryTimeout)
	defer cancel()
	b, err := rs.bucketStatus(ctx)
	writeResult(w, b, err)
}

func bucketPackets(s nft.BucketStats) api.BucketPackets {
	return api.BucketPackets{OpenAdmitted: s.OpenOurs, OpenRefused: s.OpenForeign, RestAdmitted: s.RestOurs, RestRefused: s.RestForeign}
}
