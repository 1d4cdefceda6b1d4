package health

import (
	"net/netip"
	"slices"
	"time"
)

// A Table is the desired content of IPVS, in the order of Config.Services.
type Table []Entry

// An Entry is a virtual service with its real servers.
type Entry struct {
	Virtual
	Quorate bool
	Rows    []Row // sorted by address, each address once
}

// Row returns the row of a server.
func (e *Entry) Row(server netip.AddrPort) (Row, bool) {
	if i, ok := e.search(server); ok {
		return e.Rows[i], true
	}
	return Row{}, false
}

func (e *Entry) search(server netip.AddrPort) (int, bool) {
	return slices.BinarySearchFunc(e.Rows, server, func(r Row, a netip.AddrPort) int { return r.Addr.Compare(a) })
}

// A Row is the decision on one real server.
type Row struct {
	Real
	Reason Reason
	Absent bool // the server does not belong in the kernel's table; Weight is 0

	Status     Status // This is what the checks or the operator say, whatever the Reason.
	Configured uint32 // This is the server's weight in the configuration.
}

// A Reason explains a row's weight.
type Reason string

// The reasons for a weight above 0.
const (
	Healthy    Reason = "healthy"
	Starting   Reason = "slow start"
	Loaded     Reason = "reduced by load"
	Adopted    Reason = "in use, not checked yet"
	FailedOpen Reason = "in use because all servers failed"
	FallenBack Reason = "fallback in use"
)

// The reasons for weight 0.
const (
	Unchecked Reason = "not checked yet"
	Failed    Reason = "failed"
	Drained   Reason = "drained"
	Withdrawn Reason = "reported down by its agent"
	NoQuorum  Reason = "too few servers are up"
	Standby   Reason = "fallback not in use"
)

// Table returns the table that c asks for in state st. The time matters only during a
// slow start.
func (c *Config) Table(st *State, now time.Time) Table {
	t := make(Table, len(c.Services))
	for i := range c.Services {
		t[i] = c.Services[i].Entry(st, now)
	}
	return t
}

// Entry returns the service's part of the table, which depends on no other service.
func (s *Service) Entry(st *State, now time.Time) Entry {
	e := Entry{Virtual: s.Virtual, Rows: make([]Row, len(s.Servers), len(s.Servers)+1)}
	var usable int64
	pending := false // A server may yet turn out to work.
	for i := range s.Servers {
		row := s.row(&s.Servers[i], st, now)
		if row.Weight > 0 {
			usable += int64(s.Servers[i].Weight)
		}
		pending = pending || row.Reason == Unchecked
		e.Rows[i] = row
	}
	e.Quorate = usable >= s.needed(st.Quorate[s.ID])
	s.idleBackups(e.Rows, max(int64(s.Quorum), 1))

	fallBack := !e.Quorate && s.canFallBack(st)
	failOpen := s.FailOpen && s.Fallback == nil && usable == 0
	for i := range e.Rows {
		switch row, server := &e.Rows[i], &s.Servers[i]; {
		case fallBack && row.Weight > 0:
			row.Weight, row.Reason, row.Absent = 0, NoQuorum, server.Removable()
		case failOpen && row.Reason == Failed && st.mayFailOpen(Member{s.ID, server.Addr}, server.Probes, pending):
			row.Weight, row.Reason, row.Absent = server.Weight*s.Scale(), FailedOpen, false
		}
	}
	if s.Fallback != nil {
		e.addFallback(*s.Fallback, fallBack)
	}
	return e
}

// needed returns the sum of weights that the quorum takes.
func (s *Service) needed(quorate bool) int64 {
	if quorate {
		return max(int64(s.Quorum)-int64(s.Hysteresis), 1)
	}
	return max(int64(s.Quorum)+int64(s.Hysteresis), 1)
}

func (s *Service) canFallBack(st *State) bool {
	if s.Fallback == nil || s.Fallback.Weight == 0 {
		return false
	}
	m := Member{s.ID, s.Fallback.Addr}
	return !st.Loads[m].Drain && !narrowest(st.Drains, m) && !st.forcedDownByAddress(m)
}

// Removable reports whether the server leaves the table when it fails.
func (s *Server) Removable() bool { return !s.Quiesce && s.Forward != NAT }

// row decides on one server without regard to the others.
func (s *Service) row(server *Server, st *State, now time.Time) Row {
	m := Member{s.ID, server.Addr}
	status, entered := st.status(m, server.Probes)
	load := st.Loads[m]
	if narrowest(st.Forced, m) == Up { // the operator overrules the agent too
		load.Down, load.Drain = false, false
	}

	row := Row{Real: server.Real, Status: status, Configured: server.Weight}
	row.Weight = 0
	if load.MaxConn > 0 {
		row.Upper, row.Lower = load.MaxConn, min(row.Lower, load.MaxConn)
	}
	switch {
	case load.Down:
		row.Reason, row.Absent = Withdrawn, server.Removable()
	case server.Weight == 0 || load.Drain || narrowest(st.Drains, m):
		row.Reason, row.Absent = Drained, status == Down && server.Removable()
	case status == Down:
		row.Reason, row.Absent = Failed, server.Removable()
	case status == Up:
		row.Weight, row.Reason = s.weight(server.Weight, load, now.Sub(later(entered, st.Released[m])))
	case st.Adopted[m] > 0:
		row.Weight, row.Reason = st.Adopted[m], Adopted
	default:
		_, inKernel := st.Adopted[m] // with weight 0, but it may have connections
		row.Reason, row.Absent = Unchecked, !inKernel && server.Removable()
	}
	return row
}

// weight returns the weight of a server that has been up for some time.
func (s *Service) weight(configured uint32, load Load, up time.Duration) (uint32, Reason) {
	if s.Scale() == 1 {
		return configured, Healthy
	}
	percent, reason := uint32(fullPercent), Healthy
	if s.ByLoad && load.Percent > 0 && load.Percent < percent {
		percent, reason = max(load.Percent, leastPercent), Loaded
	}
	if up = max(up, 0); up < s.SlowStart {
		// Coarse steps keep the directors' tables equal although their clocks differ a little.
		const steps = (fullPercent - leastPercent) / maxStep
		if ramp := leastPercent + maxStep*uint32(steps*up/s.SlowStart); ramp < percent {
			percent, reason = ramp, Starting
		}
	}
	return configured * percent, reason
}

func (e *Entry) addFallback(fallback Real, inUse bool) {
	row := Row{Real: fallback, Reason: FallenBack, Configured: fallback.Weight}
	if !inUse {
		row.Weight, row.Reason, row.Absent = 0, Standby, fallback.Forward != NAT
	}
	i, isServer := e.search(row.Addr)
	switch {
	case !isServer:
		e.Rows = slices.Insert(e.Rows, i, row)
	case inUse:
		e.Rows[i] = row
	}
}
