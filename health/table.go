package health

import (
	"maps"
	"net/netip"
	"slices"
	"time"
)

// A Table is the desired content of IPVS, in the order of Config.Services.
type Table []Entry

// An Entry is a virtual service with its real servers.
type Entry struct {
	Virtual
	// Quorate is true if the service has its quorum.
	Quorate bool
	// Rows is sorted by address, and has each address once.
	Rows []Row
	// HasOnePrimary is that of the Service. A server that leaves the table loses its connections.
	HasOnePrimary bool `json:",omitzero"`
	// EndsConnections is that of the Service.
	EndsConnections bool `json:",omitzero"`
}

// Row returns the row of a server.
func (e *Entry) Row(server netip.AddrPort) (Row, bool) {
	if i, ok := e.findRow(server); ok {
		return e.Rows[i], true
	}
	return Row{}, false
}

func (e *Entry) findRow(server netip.AddrPort) (int, bool) {
	return slices.BinarySearchFunc(e.Rows, server, func(r Row, a netip.AddrPort) int { return r.Addr.Compare(a) })
}

// A Row is the decision on one real server.
type Row struct {
	Real
	Reason Reason
	// Absent is true if the server does not belong in the kernel's table. Weight is then 0.
	Absent bool

	// Status is the verdict of the checks or of the operator, whatever the Reason is.
	Status Status
	// Configured is the server's weight in the configuration.
	Configured uint32
	// IsPrimary is true for the server that has the clients of a service with one primary, even if it is drained.
	IsPrimary bool `json:",omitzero"`
	// RefusesClients is true if a failed check shows that clients cannot connect either.
	RefusesClients bool `json:",omitzero"`
}

// A Reason explains to people why a real server has its weight in the table.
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
	e := Entry{Virtual: s.Virtual, Rows: make([]Row, len(s.Servers), len(s.Servers)+1), HasOnePrimary: s.HasOnePrimary, EndsConnections: s.EndsConnections}
	for i := range s.Servers {
		e.Rows[i] = s.computeRow(&s.Servers[i], st, now)
	}
	if s.HasOnePrimary {
		s.keepOnlyPrimary(e.Rows, st)
	}
	var usable int64
	// hasUnchecked is true if a server may yet turn out to work.
	hasUnchecked := false
	for i := range e.Rows {
		row := &e.Rows[i]
		if row.Weight > 0 {
			usable += int64(s.Servers[i].Weight)
		}
		hasUnchecked = hasUnchecked || row.Reason == Unchecked
	}
	e.Quorate = usable >= s.weightNeededForQuorum(st.Quorate[s.ID])
	s.disableUnneededBackups(e.Rows, max(int64(s.Quorum), 1))

	fallBack := !e.Quorate && s.canUseFallbackServer(st)
	for i := range e.Rows {
		if row := &e.Rows[i]; fallBack && row.Weight > 0 {
			row.Weight = 0
			row.Reason = NoQuorum
			row.Absent = s.Servers[i].Removable()
		}
	}
	if s.FailOpen && s.Fallback == nil && usable == 0 {
		s.failOpen(e.Rows, st, hasUnchecked)
	}
	if s.Fallback != nil {
		e.addFallbackRow(*s.Fallback, fallBack)
	}
	return e
}

// weightNeededForQuorum returns the sum of weights that the service needs for its quorum. With
// hysteresis that depends on whether it has the quorum now.
func (s *Service) weightNeededForQuorum(quorate bool) int64 {
	if quorate {
		return max(int64(s.Quorum)-int64(s.Hysteresis), 1)
	}
	return max(int64(s.Quorum)+int64(s.Hysteresis), 1)
}

func (s *Service) canUseFallbackServer(st *State) bool {
	if s.Fallback == nil || s.Fallback.Weight == 0 {
		return false
	}
	m := Member{s.ID, s.Fallback.Addr}
	return !st.Loads[m].Drain && !lookupNarrowestSelector(st.Drains, m) && !st.isForcedDownByAddress(m)
}

// Removable reports whether the server leaves the table when it fails.
func (s *Server) Removable() bool { return !s.Quiesce && s.Forward != NAT }

// computeRow returns one server's weight and the reason for it, before the service's quorum,
// fallback and backup tiers are applied.
func (s *Service) computeRow(server *Server, st *State, now time.Time) Row {
	m := Member{s.ID, server.Addr}
	status, entered := st.combinedStatus(m, server.Probes)
	load := st.Loads[m]
	// The operator overrules the agent too.
	if lookupNarrowestSelector(st.Forced, m) == Up {
		load.Down, load.Drain = false, false
	}

	row := Row{Real: server.Real, Status: status, Configured: server.Weight}
	row.Weight = 0
	row.RefusesClients = status == Down && st.rateFailure(server) == refusesClients
	if load.MaxConn > 0 {
		row.Upper, row.Lower = load.MaxConn, min(row.Lower, load.MaxConn)
	}
	switch {
	case load.Down:
		row.Reason, row.Absent = Withdrawn, server.Removable()
	case server.Weight == 0 || load.Drain || lookupNarrowestSelector(st.Drains, m):
		row.Reason, row.Absent = Drained, status == Down && server.Removable()
	case status == Down:
		row.Reason, row.Absent = Failed, server.Removable()
	case status == Up:
		row.Weight, row.Reason = s.effectiveWeight(server.Weight, load, now.Sub(laterOf(entered, st.Readmitted[m])))
	case st.Adopted[m] > 0:
		row.Weight, row.Reason = st.Adopted[m], Adopted
	default:
		// The server may be in the kernel with weight 0, and still have connections.
		_, inKernel := st.Adopted[m]
		row.Reason, row.Absent = Unchecked, !inKernel && server.Removable()
	}
	if s.EndsConnections && (load.Down || status == Down) {
		row.Absent = true
	}
	return row
}

func (e *Entry) addFallbackRow(fallback Real, inUse bool) {
	row := Row{Real: fallback, Reason: FallenBack, Configured: fallback.Weight}
	if !inUse {
		row.Weight = 0
		row.Reason = Standby
		row.Absent = fallback.Forward != NAT || e.HasOnePrimary || e.EndsConnections
	}
	i, isServer := e.findRow(row.Addr)
	switch {
	case !isServer:
		e.Rows = slices.Insert(e.Rows, i, row)
	case inUse:
		e.Rows[i] = row
	}
}

// disableUnneededBackups takes the servers of the tiers that are not needed out of use. A tier is
// needed while the usable weights of the tiers before it sum to less than the quorum. rows has
// one row for each of s.Servers.
func (s *Service) disableUnneededBackups(rows []Row, quorum int64) {
	if !slices.ContainsFunc(s.Servers, func(server Server) bool { return server.Tier > 0 }) {
		return
	}
	usable := map[uint16]int64{}
	for i, server := range s.Servers {
		if rows[i].Weight > 0 {
			usable[server.Tier] += int64(server.Weight)
		}
	}
	hashes := s.Scheduler == "sh" || s.Scheduler == "mh"
	for _, last := range slices.Sorted(maps.Keys(usable)) {
		quorum -= usable[last]
		if quorum > 0 {
			continue
		}
		for i, server := range s.Servers {
			// A row of weight 0 would take a part of the scheduler's hash table, so an idle
			// backup is absent, whatever its verdict. With other schedulers a drained backup
			// stays, and keeps its connections.
			if row := &rows[i]; server.Tier > last && (row.Reason != Drained || hashes) {
				row.Absent = true
				if row.Weight > 0 {
					row.Weight, row.Reason = 0, Standby
				}
			}
		}
		return
	}
}
