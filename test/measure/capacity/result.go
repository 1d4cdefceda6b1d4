package capacity

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
)

// A Result is what was measured on one cluster. Times are in microseconds.
type Result struct {
	Cluster
	// Plain is the time for a connection of one plain director in the same guest: the median of its loads.
	Plain map[Kind]Parts `json:"plain"`
	// Idle is the director's time in a second without clients.
	Idle  Parts  `json:"idle_per_second"`
	Cells []Cell `json:"cells"`
	// Error tells why the measurement ended early.
	Error string `json:"error,omitempty"`
}

// A Cell has the loads of one kind of connection.
type Cell struct {
	Kind Kind `json:"kind"`
	// Rate is the cluster's new connections a second, or HighestRate.
	Rate  int    `json:"rate"`
	Loads []Load `json:"loads"`
	// Capacity is the median of the loads' capacities. Spread is the difference between the
	// highest and the lowest, as a fraction of the median. Both are 0 if the cell failed.
	Capacity float64 `json:"capacity"`
	Spread   float64 `json:"spread"`
	Error    string  `json:"error,omitempty"`
}

// A Load is one run of connections.
type Load struct {
	// Rate is the cluster's new connections a second.
	Rate int `json:"rate"`
	// Busy is the fraction of the guest's processor that this rate takes.
	Busy float64 `json:"busy"`
	// Cost is what each connection of the cluster takes of the director. Fixed is the fraction of its
	// processor that it takes at any rate, and includes all of saru.
	Cost  Parts   `json:"cost"`
	Fixed float64 `json:"fixed"`
	// Time is Cost with its part of Fixed, at the rate that fills the director's processor.
	Time     float64 `json:"time"`
	Capacity float64 `json:"capacity"`
	// Records and Datagrams are what the director announced for each of its own connections.
	Records   float64 `json:"records"`
	Datagrams float64 `json:"datagrams"`
}

// addCell computes the figures of a cell, and adds it.
func (r *Result) addCell(c Cell) {
	for i := range c.Loads {
		l := &c.Loads[i]
		l.Time = l.Cost.sum() / (1 - l.Fixed)
		l.Capacity = r.Plain[c.Kind].sum() / l.Time
	}
	if c.Error == "" {
		sorted := c.sortLoads()
		c.Capacity = c.medianLoad().Capacity
		c.Spread = (sorted[len(sorted)-1].Capacity - sorted[0].Capacity) / c.Capacity
	}
	r.Cells = append(r.Cells, c)
}

func (c *Cell) sortLoads() []Load {
	return slices.SortedFunc(slices.Values(c.Loads), func(a, b Load) int { return cmp.Compare(a.Capacity, b.Capacity) })
}

func (c *Cell) medianLoad() Load { return c.sortLoads()[len(c.Loads)/2] }

// Check returns the errors of the cluster and of its cells.
func (r *Result) Check() error {
	var errs []error
	if r.Error != "" {
		errs = append(errs, fmt.Errorf("%v: %s", r.Cluster, r.Error))
	}
	for _, c := range r.Cells {
		if c.Error != "" {
			errs = append(errs, fmt.Errorf("%v, %s: %s", r.Cluster, c.Kind, c.Error))
		}
	}
	return errors.Join(errs...)
}
