package capacity

import (
	"errors"
	"fmt"
	"slices"
)

// A Result is what was measured on one cluster. Times are in microseconds.
type Result struct {
	Cluster
	// WithoutSaru is set if mode routed ran with syncd alone.
	WithoutSaru bool `json:"without_saru,omitempty"`
	// Plain is the time for a connection of one plain director in the same guest.
	Plain map[Kind]Parts `json:"plain"`
	// Idle is each director's time in a second without clients.
	Idle []Parts `json:"idle_per_second"`
	// ForeignPerPacket is what the other directors' BPF programs add to a forwarded packet.
	ForeignPerPacket float64 `json:"foreign_per_packet"`
	// CardPerFrame is the part of each received frame's time that the tap takes.
	CardPerFrame float64 `json:"card_per_frame"`
	Cells        []Cell  `json:"cells"`
	// Error tells why the measurement ended early.
	Error string `json:"error,omitempty"`
}

// A Cell is what was measured of one load. Times and counts are for one connection.
type Cell struct {
	Kind         Kind `json:"kind"`
	Rate         int  `json:"rate"`
	AtSaturation bool `json:"at_saturation"`
	Connections  int  `json:"connections"`
	// Busy is the fraction of the time in which the guest's processor worked.
	Busy      float64        `json:"busy"`
	Directors []DirectorCost `json:"directors"`
	// AllSyncds is the time of all syncds together.
	AllSyncds float64 `json:"all_syncds"`
	// Unattributed is the whole guest's time that no director and no part of the harness had.
	Unattributed float64 `json:"unattributed"`
	// Records and Datagrams count what all directors announced during the whole load.
	Records   float64 `json:"records"`
	Datagrams float64 `json:"datagrams"`
	// AuditPasses counts the passes of all syncds' audits that fell into the load.
	AuditPasses uint64 `json:"audit_passes"`
	// EntriesLeft counts the entries whose expiry came too late to be included.
	EntriesLeft int `json:"entries_left"`
	// Figures is nil if the cell failed, or if its rate is beyond saturation.
	Figures *Figures `json:"figures,omitempty"`
	Error   string   `json:"error,omitempty"`
}

// A DirectorCost is one director's share of the work for a connection.
type DirectorCost struct {
	Parts
	// Forwarded is the number of packets.
	Forwarded float64 `json:"forwarded"`
	// FromQuiet is the time for a connection of the whole load, with its start and its end.
	FromQuiet float64 `json:"from_quiet"`
}

// Figures compare a cell's busiest director with the plain one.
type Figures struct {
	// Busiest is an index into the cell's directors, and Time is that director's.
	Busiest int     `json:"busiest"`
	Time    float64 `json:"time"`
	// Capacity is the plain director's time divided by Time.
	Capacity float64 `json:"capacity"`
	// Idle and Foreign are the parts of Time that the director takes without clients, and that
	// other directors' BPF programs take.
	Idle    float64 `json:"idle"`
	Foreign float64 `json:"foreign"`
	// NetCapacity is derived, not measured. It is for a director with a kernel and a fully busy
	// processor of its own, if a connection costs there what it does here.
	NetCapacity float64 `json:"net_capacity"`
}

const microsPerSecond = 1e6

func (r *Result) noteIdle(idle usage) {
	for _, p := range idle.directors {
		r.Idle = append(r.Idle, Parts{}.plus(microsPerSecond/idle.elapsed, p))
	}
}

func (c *Cell) fill(r recording, forwarded []int, before, after []state) {
	n := float64(r.connections)
	c.Connections, c.AllSyncds, c.Unattributed = r.connections, r.syncdTime(), r.steady.unattributed()/r.steady.connections
	whole := r.wholeCosts()
	c.Directors, c.Records, c.Datagrams, c.AuditPasses = nil, 0, 0, 0
	for i, parts := range r.steadyCosts() {
		c.Directors = append(c.Directors, DirectorCost{parts, float64(forwarded[i]) / n, whole[i].sum()})
		c.Records += float64(after[i].records-before[i].records) / n
		c.Datagrams += float64(after[i].datagrams-before[i].datagrams) / n
		c.AuditPasses += after[i].auditPasses - before[i].auditPasses
	}
}

// Evaluate computes the figures of the cells that are valid.
func (r *Result) Evaluate() {
	for i := range r.Cells {
		c := &r.Cells[i]
		if c.Error != "" || c.Busy > maxBusy {
			continue
		}
		var f Figures
		for j, d := range c.Directors {
			if d.sum() > f.Time {
				f.Busiest, f.Time = j, d.sum()
			}
		}
		plain, idle := r.Plain[c.Kind].sum(), r.Idle[f.Busiest].sum()
		f.Idle, f.Foreign = idle/float64(c.Rate), r.ForeignPerPacket*c.Directors[f.Busiest].Forwarded
		f.Capacity = plain / f.Time
		// At a low rate, the difference would be mostly the noise of the idle cost.
		if net := f.Time - f.Idle - f.Foreign; c.AtSaturation && net > 0 {
			f.NetCapacity = plain * (1 - idle/microsPerSecond) / net
		}
		c.Figures = &f
	}
}

// Check returns the errors of the cluster and of its cells.
func (r *Result) Check() error {
	var errs []error
	for _, c := range r.Cells {
		if c.Error != "" {
			errs = append(errs, fmt.Errorf("%v, %s at %d a second: %s", r.Cluster, c.Kind, c.Rate, c.Error))
		}
	}
	if r.Error != "" {
		errs = slices.Insert(errs, 0, fmt.Errorf("%v: %s", r.Cluster, r.Error))
	}
	return errors.Join(errs...)
}
