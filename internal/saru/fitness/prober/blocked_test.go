package prober

import (
	"log/slog"
	"net/netip"
	"testing"
	"time"

	"saru/internal/saru/fitness/handshake"
	"saru/internal/saru/fitness/proberules"
	"saru/internal/saru/settings"
)

// knownClients is a ClientWatcher with fixed findings.
type knownClients struct {
	findings   *handshake.Findings
	isWatching bool
}

func (c *knownClients) Findings() *handshake.Findings       { return c.findings }
func (c *knownClients) WatchClosely()                       { c.isWatching = true }
func (c *knownClients) NoteAcceptedProbes([]netip.AddrPort) {}

// A director without a default router on share.interface has no targets on the path through the
// router. The other directors probe it on that path all the same.
func TestClientsOutrankProbesThroughOthersRouter(t *testing.T) {
	service := netip.MustParseAddrPort("10.9.0.100:80")
	reportOfPeer := func(peer string, routerID uint16) string {
		return proberules.Report{
			ViewByDirector: map[string]proberules.View{"d1": proberules.ViewSilent, peer: proberules.ViewServing}, WasACKProbeAnswered: true,
			Services: proberules.ServiceResults{ListID: 1}, RouterID: routerID,
		}.Text()
	}
	reportSets := map[string]reportSet{
		"d1": {},
		"d2": {reportByPath: []string{reportOfPeer("d3", 0), reportOfPeer("d3", 7)}},
		"d3": {reportByPath: []string{reportOfPeer("d2", 0), reportOfPeer("d2", 7)}},
	}
	for _, areClientsAnswered := range []bool{false, true} {
		findings := &handshake.Findings{}
		if areClientsAnswered {
			// An answer in the future stays fresh, however slow the machine is.
			findings.FactsByService = map[netip.AddrPort]handshake.Facts{service: {ServedAt: time.Now().Add(time.Hour)}}
		}
		s := &settings.Share{NodeName: "d1", UsesIPVS: true, VIPs: []netip.Prefix{netip.PrefixFrom(service.Addr(), 32)}}
		m := NewMonitor(Config{
			Log: slog.New(slog.DiscardHandler), Settings: func() *settings.Share { return s },
			Handshakes: &knownClients{findings: findings}, LosesOwnPackets: never,
		})
		m.settings = s
		m.paths[0].targets = []probeTarget{{addr: service, expectsSYNACK: true}}
		shown, own := m.assessAllDirectors(reportSets)
		if shown["d1"].IsAtFault == areClientsAnswered || own[0].IsAtFault == areClientsAnswered {
			t.Errorf("clients are answered: %v; the status has %+v, and the share follows %+v", areClientsAnswered, shown["d1"], own[0])
		}
		if own[1].IsAtFault {
			t.Error("probes through the router would move the share")
		}
	}
}

// A busy director samples its clients, so it must look closely before it trusts failed probes.
func TestFailedProbesThroughOthersRouterStartCloseWatch(t *testing.T) {
	service := netip.MustParseAddrPort("10.9.0.100:80")
	s := &settings.Share{NodeName: "d1", UsesIPVS: true, VIPs: []netip.Prefix{netip.PrefixFrom(service.Addr(), 32)}}
	clients := &knownClients{findings: &handshake.Findings{}}
	m := NewMonitor(Config{
		Log: slog.New(slog.DiscardHandler), Settings: func() *settings.Share { return s },
		Handshakes: clients,
	})
	m.paths[0].targets = []probeTarget{{addr: service, expectsSYNACK: true}}
	for _, p := range m.paths {
		p.updateCluster(0, nil, nil)
	}
	m.compareProbesWithClients(1, proberules.ViewSilent)
	if !clients.isWatching {
		t.Error("the director does not watch its clients closely")
	}
}
