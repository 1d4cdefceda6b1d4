package writer

import (
	"net/netip"
	"slices"
	"time"

	"saru/health"
	"saru/internal/checkd/cluster/core"
)

const (
	// MaxLeavingTime is the longest time that a leaving server keeps its connections.
	MaxLeavingTime = 5 * time.Minute
	// handshakeGrace is the time that a leaving server's last connections get to become
	// active.
	handshakeGrace = 500 * time.Millisecond
)

// LeavingServers returns the leaving servers that have connections. It leaves out those at
// loopback addresses, whose connections no other director can take over.
func (w *Writer) LeavingServers() (servers []core.LeavingServer) {
	for id, service := range w.services {
		// A service with a leaving server always has pending changes.
		if !service.HasPendingChanges {
			continue
		}
		for _, s := range service.Servers {
			if !s.LeavingSince.IsZero() && s.Connections(id) > 0 && !s.Addr.Addr().IsLoopback() {
				servers = append(servers, core.LeavingServer{Service: id, Real: s.Real, Since: s.LeavingSince})
			}
		}
	}
	return servers
}

// SetServersLeavingOnPeers sets the leaving servers that have connections on other directors. Set
// keeps them in the kernel too, because a director cannot take a connection over without its server.
func (w *Writer) SetServersLeavingOnPeers(servers []core.LeavingServer) {
	w.leavingOnPeers = map[health.ServiceID][]core.LeavingServer{}
	for _, s := range servers {
		w.leavingOnPeers[s.Service] = append(w.leavingOnPeers[s.Service], s)
		if have, exists := w.services[s.Service]; exists && have.findServer(s.Addr) == nil {
			have.HasPendingChanges = true
			w.services[s.Service] = have
		}
	}
}

// addServersLeavingOnPeers adds the servers that the kernel lacks, and that would still be leaving
// if it had had them.
func (e *serviceEdit) addServersLeavingOnPeers(have *Service, want *health.Entry, c diffConditions) {
	for _, leaving := range c.leavingOnPeers {
		s := Server{LeavingSince: leaving.Since}
		switch row, listed := want.Row(leaving.Addr); {
		case have.findServer(leaving.Addr) != nil:
		case listed && e.rules.belongsInKernel(&row, nil):
		case e.rules.mayFinishConnections(&s, &row) && !s.hasUsedUpLeavingTime(c.now):
			e.addServer(&s, leaving.Real)
			e.keepLeavingServer(s, c.now)
		}
	}
}

// keepLeavingServer keeps a server that must go in the kernel with weight 0, so that it can
// finish its connections. Under mh it gives up its slots, so that the hash is the same as on a
// director that has deleted it.
func (e *serviceEdit) keepLeavingServer(s Server, now time.Time) {
	if s.LeavingSince.IsZero() {
		s.LeavingSince = now
	}
	real := s.Real
	real.Weight = 0
	if e.rules.Scheduler == "mh" && s.lastNonzeroWeight != 0 {
		e.reinsertServer(&s, real)
	}
	e.setServer(&s, real)
	e.resultingService.Servers = append(e.resultingService.Servers, s)
	e.resultingService.HasPendingChanges = true
}

// hasFinishedLeaving reports whether a leaving server has waited long enough.
func (s *Service) hasFinishedLeaving(server *Server, c diffConditions) bool {
	if server.LeavingSince.IsZero() {
		return false
	}
	isIdle := server.Connections(s.ID) == 0 && s.ReadAt.Sub(server.LeavingSince) >= handshakeGrace
	return isIdle && !c.isLeavingOnPeer(server.Addr) || server.hasUsedUpLeavingTime(c.now)
}

func (s *Server) hasUsedUpLeavingTime(now time.Time) bool {
	return now.Sub(s.LeavingSince) >= MaxLeavingTime
}

func (c diffConditions) isLeavingOnPeer(server netip.AddrPort) bool {
	return slices.ContainsFunc(c.leavingOnPeers, func(s core.LeavingServer) bool { return s.Addr == server })
}
