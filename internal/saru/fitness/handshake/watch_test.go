package handshake

import (
	"net/netip"
	"testing"
	"time"

	"saru/internal/saru/host/services"
	"saru/internal/saru/settings"
)

// saru itself answers a balancer's checks of /fit at the virtual addresses, whatever becomes of the clients.
func TestChecksOfFitAreNoEvidenceOfClients(t *testing.T) {
	vip := netip.MustParseAddr("192.0.2.100")
	fit := netip.AddrPortFrom(vip, 9646)
	// A firewall mark, or an IPVS that cannot be read, makes any port of the second share a possible service.
	for _, usesIPVS := range []bool{false, true} {
		s := &settings.Share{ID: 1, Mode: settings.ModeRouted, UsesIPVS: usesIPVS, VIPs: []netip.Prefix{netip.PrefixFrom(vip, 32)}, FitPort: fit.Port()}
		w := &Watcher{ServiceReader: services.NewReader()}
		var ledger Ledger
		var findings *Findings
		now := time.Now()
		for range 10 {
			samples := []Sample{{Client: netip.MustParseAddrPort("198.51.100.200:4000"), Service: fit, State: Completed}}
			now = now.Add(RoundInterval)
			findings = ledger.AddRound(now, Round{Samples: samples, FindOffer: w.newOfferFinder(s, nil)})
		}
		isAnyService := func(netip.AddrPort) bool { return true }
		if !findings.SumUp(isAnyService).ServedAt.IsZero() {
			t.Errorf("IPVS %v: the checks excuse failed probes", usesIPVS)
		}
	}
}
