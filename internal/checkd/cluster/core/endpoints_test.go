package core

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"
)

func TestEndpointsConvergeDespiteLossAndSplits(t *testing.T) {
	for seed := range uint64(10) {
		w := newWorld(t, seed, 3, farm(1, 1))
		w.loss = 0.2
		for _, d := range w.directors {
			d.SetDNSNames([]string{"web"}, func() {})
		}
		w.directors[0].WriteEndpoints("web", []string{"gone"}, nil, w.clock(w.directors[0]))
		w.directors[0].WriteEndpoints("web", nil, []string{"gone"}, w.clock(w.directors[0]))
		w.directors[1].RestoreEndpoints("web", []string{"gone", "kept"}, w.clock(w.directors[1]))
		for range 30 {
			d, one := w.directors[w.IntN(3)], []string{fmt.Sprint(w.IntN(8))}
			if d.side = w.IntN(2); w.IntN(2) == 0 {
				d.WriteEndpoints("web", one, nil, w.clock(d))
			} else {
				d.WriteEndpoints("web", nil, one, w.clock(d))
			}
			w.run(w.randomDuration(time.Second))
		}
		for _, d := range w.directors {
			d.side = 0
		}
		w.run(15 * time.Second)
		want := slices.Sorted(maps.Keys(w.directors[0].Endpoints("web")))
		for _, d := range w.directors {
			if got := slices.Sorted(maps.Keys(d.Endpoints("web"))); !slices.Equal(got, want) || slices.Contains(got, "gone") || !slices.Contains(got, "kept") {
				t.Errorf("seed %d: %v, and the first director has %v", seed, got, want)
			}
		}
	}
}

func TestEndpointRecordsAreBoundedAndForgotten(t *testing.T) {
	now := time.Unix(2e9, 0)
	c := New(Options{Incarnation: 1}, now)
	c.SetDNSNames([]string{"web"}, func() {})
	var many []string
	for i := range maxEndpointsPerName + 1 {
		many = append(many, fmt.Sprint(i))
	}
	c.WriteEndpoints("other", many[:1], nil, now)
	c.WriteEndpoints("web", many[:1], many[1:], now)
	if got := len(c.store.records); got != maxEndpointsPerName {
		t.Errorf("%d records", got)
	}
	if c.expireRecords(now.Add(withdrawnEndpointRetention + time.Second)); len(c.store.records) != 1 || len(c.Endpoints("web")) != 1 {
		t.Errorf("%d records after the retention", len(c.store.records))
	}
	if c.SetDNSNames(nil, nil); len(c.store.records) != 0 {
		t.Errorf("%d records without a name", len(c.store.records))
	}
}

func TestNewDNSEndpointsDoNotCancelAPendingReload(t *testing.T) {
	now, file, next := time.Unix(2e9, 0), farm(1, 1), IdentifyConfig(farm(2, 1))
	c := New(Options{Incarnation: 1}, now)
	c.Configure(file, IdentifyConfig(file), nil, now)
	c.PrepareReload(next, now)
	grown := farm(1, 2)
	grown.Template = file
	if c.Configure(grown, IdentifyConfig(grown), nil, now); c.self.PendingConfig != next.digestWithoutSources {
		t.Error("the reload is withdrawn")
	}
}

// Weights that change with each answer leave many records of withdrawn endpoints.
func TestNoEndpointIsWithdrawnWhileTheStoreIsFull(t *testing.T) {
	now := time.Unix(2e9, 0)
	c := New(Options{Incarnation: 1}, now)
	c.SetDNSNames([]string{"web"}, func() {})
	var earlier []string
	for i := range maxEndpointsPerName - 1 {
		earlier = append(earlier, fmt.Sprint(i))
	}
	c.WriteEndpoints("web", []string{"old"}, earlier, now)
	if c.WriteEndpoints("web", []string{"new"}, []string{"old"}, now); len(c.Endpoints("web")) == 0 {
		t.Error("the name has lost its last endpoint")
	}
}
