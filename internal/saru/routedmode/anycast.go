package routedmode

import (
	"net/netip"
	"time"

	"saru/internal/base/prefix"
	"saru/internal/saru/fault"
	"saru/internal/saru/fitness/handshake"
	"saru/internal/saru/host/services"
	"saru/internal/saru/settings"
)

// withholdUnservedVIPs leaves an anycast address without real servers to the other sites, while the
// share's other addresses stay announced.
func (m *Mode) withholdUnservedVIPs(all []services.RoutedService) {
	var unserved []netip.Prefix
	if !m.loadSettings().LastResort {
		unserved = prefix.Union(services.FindUnservedVIPs(m.Settings.VIPs(), all), m.listFailingVIPs())
	}
	if !m.interfaces.Withhold(m.Settings.Start.ID, unserved) {
		return
	}
	f := fault.Fault{Source: fault.SourceRouters, Subject: "withheld"}
	if len(unserved) > 0 {
		f.Impact = "clients must use another anycast site"
		f.Message = "it does not announce " + fault.List([]string{settings.VIPText(unserved[0])}, len(unserved)) + ", for lack of a real server"
	}
	m.Engine.SetFault(m.runningCtx, f)
}

// listFailingVIPs returns the addresses to whose real servers checkd cannot connect. A full server
// looks like a dead one to a health check, so served clients outrank checks as they outrank probes.
func (m *Mode) listFailingVIPs() (failing []netip.Prefix) {
	now, unserved := time.Now(), m.CheckdMonitor.ListUnservedAddrs()
	checks := map[netip.Prefix]handshake.ProbeCheck{}
	for _, vip := range unserved {
		check, isKnown := m.checksByVIP[vip]
		if !isKnown {
			// Clients that were served before the checks failed count only for a moment.
			check.NoteProbes(now, false)
		}
		check.NoteProbes(now, true)
		checks[vip] = check
		clients := m.Handshakes.Findings().SumUp(func(service netip.AddrPort) bool { return vip.Contains(service.Addr()) })
		if !check.IsOutrankedBy(clients, now) {
			failing = append(failing, vip)
		}
	}
	m.checksByVIP = checks
	return failing
}
