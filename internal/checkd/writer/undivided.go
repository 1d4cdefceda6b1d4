package writer

import (
	"net/netip"
	"slices"

	"saru/health"
	"saru/internal/interdaemon/natports"
)

// SetUndividedPorts sets the ports of servers under NAT that not all directors have yet. An answer from
// such a port could reach a director that did not forward the request, so Set gives these servers no weight.
func (w *Writer) SetUndividedPorts(p natports.Ports) { w.undividedPorts = p }

// withholdWeights returns want with weight 0 for the servers under NAT on these ports, and lists those
// servers. They count as unchecked, so that the servers which they replace stay in use. A server that
// has clients already keeps them.
func withholdWeights(have *Service, want *health.Entry, ports []uint16) (_ *health.Entry, withheld []netip.AddrPort) {
	if len(ports) == 0 {
		return want, nil
	}
	e := *want
	e.Rows = slices.Clone(want.Rows)
	for i := range e.Rows {
		row := &e.Rows[i]
		inKernel, _ := have.Server(row.Addr)
		if row.Forward == health.NAT && row.Weight > 0 && inKernel.Weight == 0 && slices.Contains(ports, row.Addr.Port()) {
			row.Weight = 0
			row.Reason = health.Unchecked
			withheld = append(withheld, row.Addr)
		}
	}
	e.Quorate = e.Quorate && slices.ContainsFunc(e.Rows, func(r health.Row) bool { return r.Weight > 0 })
	return &e, withheld
}

// noteWithheldServers records the servers, so that the audit comes back to their service.
func (w *Writer) noteWithheldServers(id health.ServiceID, withheld []netip.AddrPort) {
	if s, exists := w.services[id]; exists && len(withheld) > 0 {
		s.WithheldServers = withheld
		s.HasPendingChanges = true
		w.services[id] = s
	}
}
