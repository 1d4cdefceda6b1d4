package writer

import (
	"net/netip"
	"time"

	"saru/health"
)

// A serviceRules knows what weight 0 and deletion do in one virtual service. The sources that
// its methods name are in the kernel's net/netfilter/ipvs.
type serviceRules struct {
	*health.Virtual
	// isNewService is true if the kernel lacks the service.
	isNewService bool
	// hasOnePrimary and endsConnections are those of the health.Entry.
	hasOnePrimary, endsConnections bool

	// deletedForFlows has the failed servers that were deleted because they had UDP or SCTP
	// flows. They must not be added again with weight 0.
	deletedForFlows map[netip.AddrPort]bool
}

// hasHashingScheduler reports whether the scheduler fills a hash table from the list of servers. The
// order of that list then decides which server a client gets.
func (r serviceRules) hasHashingScheduler() bool {
	return r.Scheduler == "sh" || r.Scheduler == "dh" || r.Scheduler == "mh"
}

// mayHaveFlows reports whether the service can have entries that a client renews for good,
// without a sign of life from the server: UDP flows, and SCTP associations, whose clients
// try again from the same port.
func (r serviceRules) mayHaveFlows() bool {
	return r.ID.Protocol == "sctp" || r.ID.Protocol != "tcp" && !r.OnePacket
}

// needsFlowScan reports whether only the kernel's entries can show if the service has such
// flows. A firewall mark has no protocol, and most marks carry only TCP. With a hashing
// scheduler there is no scan, because the table must not depend on what one director has seen.
func (r serviceRules) needsFlowScan() bool {
	return r.ID.Mark != 0 && r.mayHaveFlows() && !r.hasHashingScheduler()
}

// keepsFlows reports whether the service is known to have flows, which go on reaching a server of weight 0.
func (r serviceRules) keepsFlows() bool { return r.mayHaveFlows() && !r.needsFlowScan() }

// belongsInKernel reports whether a row belongs in the kernel. s is the server there, or nil.
func (r serviceRules) belongsInKernel(row *health.Row, s *Server) bool {
	switch {
	case row.Absent:
		return false
	case row.Weight > 0:
		return true
	// A failed primary keeps its connections and flows, which no other server could take.
	case r.hasOnePrimary:
		return true
	// dh has no flag that makes it skip a server of weight 0.
	case r.Scheduler == "dh":
		return false
	// An idle fallback would take a part of the hash table for good.
	case row.Reason == health.Standby && r.hasHashingScheduler():
		return false
	case row.Reason == health.Drained && row.Status == health.Up:
		return true
	// A server that fails on this director alone stays, because it has the copies of other
	// directors' flows and templates.
	case row.Reason == health.Missed:
		return true
	case row.Reason == health.Unchecked, row.Reason == health.Drained && row.Status == health.Unknown:
		// Adding a server that was deleted for a failure would let syncd bring its flows back.
		return s != nil || r.isNewService || !r.keepsFlows()
	case r.needsFlowScan() && (r.deletedForFlows[row.Addr] || s != nil && s.flows == someFlows):
		return false
	}
	return !r.keepsFlows()
}

// mayFinishConnections reports whether a server that must go may first finish its connections, with
// weight 0. The row is zero for a server that is not configured.
//
// Under sh and dh a server of weight 0 takes buckets, so the hash would depend on the time at
// which each director deletes it. An operator who has set the flag sh-fallback accepts that
// for as long as the server has connections.
func (r serviceRules) mayFinishConnections(s *Server, row *health.Row) bool {
	if r.mustEndConnections(row) {
		return false
	}
	why := row.Reason
	// A backup leaves whenever a primary returns, so no operator can drain it first. Unlike the
	// fallback, which has no verdict, it serves the associations that stay with it.
	if isWorkingBackup := why == health.Standby && row.Status == health.Up; isWorkingBackup && r.ID.Protocol != "udp" {
		return r.Scheduler != "dh"
	}
	isDrainedButUp := why == health.Drained && row.Status == health.Up
	works := why == "" || why == health.NoQuorum || why == health.Standby || isDrainedButUp
	keepsClients := r.keepsFlows() || s.flows == someFlows
	refusesClients := r.Scheduler != "mh" && r.RefusesAtWeightZero()
	return works && !keepsClients && !refusesClients
}

// mustEndConnections reports whether a server that must go has to lose its connections at once. The
// row is zero for a server that is not configured.
func (r serviceRules) mustEndConnections(row *health.Row) bool {
	hasFailed := row.Status == health.Down || row.Reason == health.Withdrawn
	// A backup that stands by has a verdict, and the fallback has none.
	isIdleFallback := row.Reason == health.Standby && row.Status == health.Unknown
	return r.hasOnePrimary || r.endsConnections && (hasFailed || isIdleFallback)
}

// serverForKernel returns a row's server as the kernel must get it. IPVS drops the packets of
// clients that it would have to translate to a loopback address (ip_vs_nat_xmit in
// ip_vs_xmit.c). Direct routing delivers them to the director, but cannot change the port.
func (r serviceRules) serverForKernel(row *health.Row) health.Real {
	real := row.Real
	if real.Forward == health.NAT && real.Addr.Addr().IsLoopback() && real.Addr.Port() == r.ID.Addr.Port() {
		real.Forward = health.DirectRouting
	}
	return real
}

// PreviewKernelEntry returns what the kernel holds for an entry.
func PreviewKernelEntry(want *health.Entry) health.Entry {
	have := Service{Virtual: want.Virtual}
	for _, row := range want.Rows {
		if !row.Absent {
			have.Servers = append(have.Servers, Server{Real: row.Real})
		}
	}
	next := diff(nil, have, want, diffConditions{now: time.Now()}).resultingService
	e := health.Entry{Virtual: next.Virtual, Quorate: want.Quorate, HasOnePrimary: want.HasOnePrimary, EndsConnections: want.EndsConnections, Rows: make([]health.Row, len(want.Rows))}
	for i, row := range want.Rows {
		_, held := next.Server(row.Addr)
		row.Real, row.Absent = serviceRules{Virtual: &want.Virtual}.serverForKernel(&row), !held
		e.Rows[i] = row
	}
	return e
}
