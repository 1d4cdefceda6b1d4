package prober

import (
	"net/netip"
	"slices"
	"time"

	"saru/internal/saru/host/tcpconns"
)

// connListInterval is long because the kernel walks all its connections for a list.
const connListInterval = 5 * time.Second

// hasIdleClients reports whether the probes through this director get no reply, while no client is seen
// to fail, and either clients are connected or the probes never worked. That lowers the alarm, and prevents no move.
func (m *Monitor) hasIdleClients() bool {
	hasOtherCause := m.causeLetters != "" && m.causeLetters != causeFirewall
	if hasOtherCause || m.server.HasAbsent {
		return false
	}
	doClientsFail := slices.ContainsFunc(m.paths, func(p *probePath) bool { return !p.isViaRouter && p.clients.doFail })
	mayBeAllowList := !slices.ContainsFunc(m.paths, (*probePath).wasEverAnswered)
	return !doClientsFail && slices.ContainsFunc(m.paths, func(p *probePath) bool {
		return p.clients.mayBeIdle && (mayBeAllowList || p.hasOpenConns())
	})
}

// hasOpenConns reports whether another host has a connection that ends at a probed service here.
func (p *probePath) hasOpenConns() bool {
	e := &p.clients
	if time.Since(e.connsListedAt) < connListInterval {
		return e.hasConns
	}
	e.hasConns = false
	// After an error the alarm stands.
	_ = tcpconns.Visit(func(client, service netip.AddrPort) {
		if !e.hasConns && client.Addr() != service.Addr() {
			e.hasConns = p.standsFor(service)
		}
	})
	e.connsListedAt = time.Now()
	return e.hasConns
}
