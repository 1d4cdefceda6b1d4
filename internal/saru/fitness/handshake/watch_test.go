package handshake

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"saru/internal/saru/host/services"
	"saru/internal/saru/settings"
)

// saru itself answers a balancer's checks of /fit at the virtual addresses, whatever becomes of the clients.
func TestChecksOfFitAreNoEvidenceOfClients(t *testing.T) {
	vip := netip.MustParseAddr("192.0.2.100")
	web, fit := netip.AddrPortFrom(vip, 80), netip.AddrPortFrom(vip, 9646)
	// A firewall mark, or an IPVS that cannot be read, makes any port of the second share a possible service.
	for _, usesIPVS := range []bool{false, true} {
		s := &settings.Share{ID: 1, Mode: settings.ModeRouted, UsesIPVS: usesIPVS, VIPs: []netip.Prefix{netip.PrefixFrom(vip, 32)}, FitPort: fit.Port()}
		w := &Watcher{ServiceReader: services.NewReader()}
		var ledger Ledger
		var findings *Findings
		now := time.Now()
		for range 10 {
			samples := []Sample{{Client: netip.MustParseAddrPort("198.51.100.200:4000"), Service: fit, State: Completed}}
			for age := range 3 {
				client := netip.AddrPortFrom(netip.AddrFrom4([4]byte{198, 51, 100, byte(age)}), 4000)
				samples = append(samples, Sample{Client: client, Service: web, Age: age, WasRepeated: true})
			}
			now = now.Add(RoundInterval)
			findings = ledger.AddRound(now, Round{Samples: samples, FindOffer: w.newOfferFinder(s), HasNamedServices: usesIPVS})
		}
		isAnyService := func(netip.AddrPort) bool { return true }
		if !findings.FindLatestAnswer(isAnyService, usesIPVS).ToAnyClient.IsZero() {
			t.Errorf("IPVS %v: the checks excuse failed probes", usesIPVS)
		}
		if !usesIPVS && !slices.Contains(findings.Failing, web) {
			t.Errorf("the checks hide a server that has never answered; failing: %v", findings.Failing)
		}
	}
}
