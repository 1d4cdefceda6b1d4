package writer

import (
	"net/netip"
	"slices"
	"time"

	"saru/health"
	"saru/internal/checkd/cluster/core"
	"saru/ipvs"
)

// A Service is a virtual service in the kernel. Its Servers are replaced, never
// modified, so a copy stays valid.
type Service struct {
	health.Virtual
	// Servers is sorted by address.
	Servers []Server
	// ReadAt is when the connections were counted.
	ReadAt time.Time

	// HasPendingChanges is true if a later Set will have changes to make even if the wanted
	// entry stays the same, such as deleting a server that is finishing its connections.
	HasPendingChanges bool

	// WithheldServers would have a weight, if all directors had their port under NAT.
	WithheldServers []netip.AddrPort

	// lastWritten is what the last Set wanted the kernel to have.
	lastWritten health.Virtual

	// deletedForFlows has the failed servers of a firewall-mark service that were deleted, and
	// not just given weight 0, because they had UDP or SCTP flows.
	deletedForFlows map[netip.AddrPort]bool
}

// DiffersFromLastWrite reports whether the kernel's service differs from what the last Set wanted.
// It does not compare the real servers.
func (s *Service) DiffersFromLastWrite() bool { return s.Virtual != s.lastWritten }

// A Server is a real server in the kernel.
type Server struct {
	health.Real
	// ActiveConns and InactiveConns count connections as IPVS does.
	ActiveConns, InactiveConns uint32
	// templates counts the persistent clients.
	templates uint32
	// LeavingSince is when the server began to wait for its deletion. It is zero for other
	// servers.
	LeavingSince time.Time

	// insertionOrder is higher for a server that was added later, which the kernel lists earlier.
	insertionOrder int
	// lastNonzeroWeight is what mh uses instead of Weight: the last weight above 0, or 0 for a server
	// that was added with weight 0 (last_weight in ip_vs_ctl.c). It is -1 if unknown.
	lastNonzeroWeight int64
	flows             flowState
	// resetsRouteUntil is when resetRoutes ends for this server.
	resetsRouteUntil time.Time
}

// A flowState records whether a server of weight 0 has UDP or SCTP entries.
type flowState uint8

const (
	unknownFlows flowState = iota
	noFlows
	someFlows
)

// Server returns the real server with an address.
func (s *Service) Server(addr netip.AddrPort) (Server, bool) {
	if found := s.findServer(addr); found != nil {
		return *found, true
	}
	return Server{}, false
}

func (s *Service) findServer(addr netip.AddrPort) *Server {
	i, ok := slices.BinarySearchFunc(s.Servers, addr, func(s Server, a netip.AddrPort) int { return s.Addr.Compare(a) })
	if !ok {
		return nil
	}
	return &s.Servers[i]
}

// HasServersOutOfOrder reports whether the service hashes clients otherwise than it would if its
// servers had been added in the order of their addresses.
func (s *Service) HasServersOutOfOrder() bool {
	return serviceRules{Virtual: &s.Virtual}.hasHashingScheduler() && !slices.IsSortedFunc(s.Servers, func(a, b Server) int { return a.insertionOrder - b.insertionOrder })
}

func compareByAddress(a, b Server) int { return a.Addr.Compare(b.Addr) }

// diffConditions are all that a diff depends on besides the two tables.
type diffConditions struct {
	now time.Time
	// mayReorder is true if a server may be deleted and added again to change its place in the
	// kernel's list, because it will keep its connections.
	mayReorder bool
	// leavingOnPeers has the service's leaving servers that have connections on other directors.
	leavingOnPeers []core.LeavingServer
}

// A serviceEdit brings one service from what the kernel has to what is wanted.
type serviceEdit struct {
	changes []ipvs.Change
	// resultingService is the service after the changes.
	resultingService Service

	// firstDeletionIndex is the index of the first change that deletes a server for good. The
	// changes that delete a server only to add it again all come before it.
	firstDeletionIndex            int
	reordersServers, hasDeletions bool

	rules              serviceRules
	mayReorder         bool
	service            ipvs.Service
	lastInsertionOrder int
}

// diff appends the changes that turn have into want. have is zero if the kernel lacks the service.
func diff(changes []ipvs.Change, have Service, want *health.Entry, c diffConditions) *serviceEdit {
	e := &serviceEdit{
		rules: serviceRules{&want.Virtual, have.ID != want.ID, want.HasOnePrimary, want.EndsConnections, have.deletedForFlows}, mayReorder: c.mayReorder, service: ToService(want.Virtual),
		// The first slot is reserved for the change of the service itself. That change is
		// computed last, but may have to be applied first.
		changes:          append(changes, ipvs.Change{}),
		resultingService: Service{ReadAt: have.ReadAt, Servers: make([]Server, 0, len(want.Rows))},
	}
	for i := range have.Servers {
		e.lastInsertionOrder = max(e.lastInsertionOrder, have.Servers[i].insertionOrder)
	}
	if want.HasOnePrimary {
		e.closeFormerPrimaries(&have, want)
	}
	e.addAndUpdateServers(&have, want, c.now)
	e.resetRoutes(c.now)
	var gone []health.Real
	staying := len(e.resultingService.Servers)
	for _, s := range have.Servers {
		switch row, listed := want.Row(s.Addr); {
		case listed && e.rules.belongsInKernel(&row, &s):
		case e.rules.mayFinishConnections(&s, &row) && !have.hasFinishedLeaving(&s, c):
			e.keepLeavingServer(s, c.now)
		default:
			gone = append(gone, s.Real)
		}
	}
	e.addServersLeavingOnPeers(&have, want, c)
	if len(e.resultingService.Servers) > staying {
		slices.SortFunc(e.resultingService.Servers, compareByAddress)
	}
	e.firstDeletionIndex, e.hasDeletions = len(e.changes), len(gone) > 0
	for _, real := range gone {
		e.addChange(ipvs.DeleteDest, real)
	}
	e.setService(&have, want.Virtual)
	return e
}

func (e *serviceEdit) addChange(op ipvs.Op, r health.Real) {
	e.changes = append(e.changes, ipvs.Change{Op: op, Service: e.service, Dest: toDest(r)})
}

// closeFormerPrimaries takes the weight from the servers that are about to be deleted, so that new
// clients never have two servers.
func (e *serviceEdit) closeFormerPrimaries(have *Service, want *health.Entry) {
	for _, s := range have.Servers {
		if row, listed := want.Row(s.Addr); s.Weight > 0 && (!listed || row.Absent) {
			s.Weight = 0
			e.addChange(ipvs.SetDest, s.Real)
		}
	}
}

// addAndUpdateServers adds and updates the servers that belong in the kernel. Weights fall last.
//
// The kernel puts a new server at the head of its list. So with a hashing scheduler, each
// server that does not already follow its predecessor is added again, and with it all later
// ones.
func (e *serviceEdit) addAndUpdateServers(have *Service, want *health.Entry, now time.Time) {
	type fall struct {
		index int
		to    health.Real
	}
	var falls []fall
	lastRank := 0
	for i := range want.Rows {
		row := &want.Rows[i]
		old := have.findServer(row.Addr)
		if !e.rules.belongsInKernel(row, old) {
			if have.deletedForFlows[row.Addr] || old != nil && old.flows == someFlows {
				if e.resultingService.deletedForFlows == nil {
					e.resultingService.deletedForFlows = map[netip.AddrPort]bool{}
				}
				e.resultingService.deletedForFlows[row.Addr] = true
			}
			continue
		}
		// mh keeps the slots of a server whose weight fell to 0, but gives none to one that
		// was added with weight 0. So every server first gets its configured weight.
		real := e.rules.serverForKernel(row)
		first := real
		if e.rules.Scheduler == "mh" && real.Weight == 0 {
			first.Weight = max(row.Configured, 1)
		}
		var s Server
		if old != nil {
			s, s.LeavingSince = *old, time.Time{}
			s.noteChangeOfMethod(real.Forward, now)
		}
		switch misplaced := e.rules.hasHashingScheduler() && s.insertionOrder < lastRank; {
		case old == nil:
			e.addServer(&s, first)
		case misplaced && e.reinsertServer(&s, first):
		case first != real && s.lastNonzeroWeight != int64(first.Weight):
			e.setServer(&s, first)
		}
		if old != nil && s.Real == old.Real && s.Weight > real.Weight {
			falls = append(falls, fall{len(e.resultingService.Servers), real})
		} else {
			e.setServer(&s, real)
		}
		lastRank = max(lastRank, s.insertionOrder)
		e.resultingService.Servers = append(e.resultingService.Servers, s)
		if real.Weight == 0 && s.flows == unknownFlows && e.rules.needsFlowScan() {
			e.resultingService.HasPendingChanges = true
		}
	}
	for _, f := range falls {
		e.setServer(&e.resultingService.Servers[f.index], f.to)
	}
}

func (e *serviceEdit) addServer(s *Server, real health.Real) {
	e.addChange(ipvs.AddDest, real)
	e.lastInsertionOrder++
	s.Real = real
	s.insertionOrder = e.lastInsertionOrder
	s.lastNonzeroWeight = int64(real.Weight)
}

func (e *serviceEdit) setServer(s *Server, real health.Real) {
	if s.Real == real {
		return
	}
	e.addChange(ipvs.SetDest, real)
	s.Real = real
	if real.Weight > 0 {
		s.lastNonzeroWeight, s.flows = int64(real.Weight), unknownFlows
	}
}

// reinsertServer deletes a server and adds it again, and reports whether it may do so now. The kernel
// takes the server back from its trash, with all its entries (ip_vs_add_dest in ip_vs_ctl.c).
func (e *serviceEdit) reinsertServer(s *Server, real health.Real) bool {
	if !e.mayReorder {
		e.resultingService.HasPendingChanges = true
		return false
	}
	e.addChange(ipvs.DeleteDest, s.Real)
	e.addServer(s, real)
	e.reordersServers = true
	return true
}

// setService puts the change of the virtual service itself into the reserved first slot, or
// removes that slot. The schedulers sh and mh refuse the clients of a server of weight 0, so
// they get their fallback flag for as long as they have such a server.
func (e *serviceEdit) setService(have *Service, want health.Virtual) {
	refuses := func(s Server) bool { return s.Weight == 0 && (want.Scheduler == "sh" || s.lastNonzeroWeight != 0) }
	inUse := func(s Server) bool { return s.Weight > 0 }
	flagged := want
	if want.RefusesAtWeightZero() {
		flagged.Flags |= health.Flag1
	}
	if slices.ContainsFunc(e.resultingService.Servers, refuses) && slices.ContainsFunc(e.resultingService.Servers, inUse) {
		want = flagged
	}
	e.resultingService.Virtual, e.resultingService.lastWritten = want, want
	change := ipvs.Change{Op: ipvs.SetService, Service: ToService(want)}
	if have.ID != want.ID {
		change.Op = ipvs.AddService
	}
	if have.Virtual != want && have.Virtual != flagged {
		e.changes[0] = change
		return
	}
	e.changes, e.firstDeletionIndex = slices.Delete(e.changes, 0, 1), e.firstDeletionIndex-1
	// The fallback flag is removed only after the last server of weight 0.
	if have.Virtual != want {
		e.changes = append(e.changes, change)
	}
}

// Connections returns the number of connections that deleting s from a service would break.
func (s *Server) Connections(service health.ServiceID) uint32 {
	if service.Protocol == "tcp" {
		return s.ActiveConns
	}
	// IPVS counts every UDP flow as inactive.
	return s.ActiveConns + s.InactiveConns
}
