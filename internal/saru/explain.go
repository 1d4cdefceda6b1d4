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
func (d *daemon) explain(ctx context.Context, f partition.Flow) (*api.Explanation, error) {
	s := d.current()
	if len(s.VIPs) == 0 {
		return nil, errNoShare
	}
	divider, err := partition.NewDivider(s.Plan())
	if err != nil {
		return nil, err
	}
	pure, err := divider.Explain(f)
	if err != nil {
		return nil, err
	}
	e := &api.Explanation{Explanation: pure, Tcpdump: fmt.Sprintf("tcpdump -eni %s '%s'", s.Interface, pure.Capture)}
	e.Here.Node = s.Node
	var bucket membership.BucketInfo
	err = d.engine.Do(ctx, func(c *membership.Core, now time.Duration) {
		bucket = c.Bucket(now, e.Bucket)
		e.Here.Lease = c.Snapshot(now).LeaseLeft > 0
	})
	if err != nil {
		return nil, fmt.Errorf("the engine does not answer: %w", err)
	}
	if counts, err := d.filter.Buckets(); err == nil && e.Bucket < len(counts) {
		e.Here.Packets = packetsOf(counts[e.Bucket])
	}
	slices.Sort(bucket.Open)
	slices.Sort(bucket.Rest)
	e.Owner, e.Epoch = bucket.Owner, uint64(bucket.Epoch.Term)<<32|uint64(bucket.Epoch.Counter)
	e.Open, e.Rest = append([]string{}, bucket.Open...), append([]string{}, bucket.Rest...)
	e.Here.Open, e.Here.Rest = slices.Contains(e.Open, s.Node), slices.Contains(e.Rest, s.Node)
	return e, nil
}

// serveExplain answers GET /explain.
func (d *daemon) serveExplain(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	f, err := partition.ParseFlow(q.Get("proto"), q.Get("client"), q.Get("vip"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), 3*time.Second)
	defer cancel()
	e, err := d.explain(ctx, f)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	control.WriteJSON(w, e)
}

// buckets collects Buckets.
func (d *daemon) buckets(ctx context.Context) (*api.Buckets, error) {
	if d.filter == nil {
		return nil, errNoShare
	}
	counts, err := d.filter.Buckets()
	if err != nil {
		return nil, err
	}
	b := &api.Buckets{Node: d.settings.Node, Buckets: make([]api.BucketStatus, len(counts))}
	err = d.engine.Do(ctx, func(c *membership.Core, now time.Duration) {
		s := c.Snapshot(now)
		for i := range b.Buckets {
			b.Buckets[i] = api.BucketStatus{Bucket: i, Owner: c.Bucket(now, i).Owner, Open: s.Open.Has(i), Rest: s.Rest.Has(i), Count: packetsOf(counts[i])}
		}
	})
	return b, err
}

// serveBuckets answers GET /buckets.
func (d *daemon) serveBuckets(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), 3*time.Second)
	defer cancel()
	b, err := d.buckets(ctx)
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	control.WriteJSON(w, b)
}

func packetsOf(s nft.BucketStats) api.BucketPackets {
	return api.BucketPackets{OpenAdmitted: s.OpenOurs, OpenRefused: s.OpenForeign, RestAdmitted: s.RestOurs, RestRefused: s.RestForeign}
}
