package verdict

import (
	"net/netip"
	"slices"

	"saru/internal/saru/fault"
)

// Misdirected describes the clients' packets that keep coming to a director that is drained or stops.
// In mode routed it is empty.
type Misdirected struct {
	// Sender is the MAC of the host that sends them. IsRouter means that it sends for other hosts.
	Sender   [6]byte `json:"sender,omitzero"`
	IsRouter bool    `json:"router,omitempty"`
	// VIPs has their destinations, sorted.
	VIPs []netip.Addr `json:"addresses,omitempty"`
}

// isBypassed reports whether all clients went to a director that has gone, and none has reached the member since.
func (m *Member) isBypassed() bool {
	return m.Report != nil && slices.ContainsFunc(m.Report.Problems, func(p Problem) bool {
		return p.hasSource(fault.SourceRouters) && (p.Effect == fault.ImpactOnAllClients || p.Effect == fault.ImpactOfUnprovenRoute)
	})
}
