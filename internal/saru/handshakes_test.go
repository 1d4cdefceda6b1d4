package saru

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"saru/internal/saru/fitness/handshake"
	"saru/internal/saru/settings"
)

// saru itself answers a balancer's checks of /fit at the virtual addresses, whatever becomes of the clients.
func TestChecksOfFitAreNoEvidenceOfClients(t *testing.T) {
	vip := netip.MustParseAddr("192.0.2.100")
	web, fit := netip.AddrPortFrom(vip, 80), netip.AddrPortFrom(vip, 9646)
	// A firewall mark, or an IPVS that cannot be read, makes any port of the second share a possible service.
	for _, usesIPVS := range []bool{false, true} {
		s := &settings.Share{ID: 1, Mode: settings.ModeRouted, UsesIPVS: usesIPVS, VIPs: []netip.Prefix{netip.PrefixFrom(vip, 32)}, FitPort: fit.Port()}
		rs := newRunningShare(newTestProcess(s).shares[0])
		var ledger handshake.Ledger
		var findings *handshake.Findings
		now := time.Now()
		for range 10 {
			samples := []handshake.Sample{{Client: netip.MustParseAddrPort("198.51.100.200:4000"), Service: fit, State: handshake.Completed}}
			for age := range 3 {
				client := netip.AddrPortFrom(netip.AddrFrom4([4]byte{198, 51, 100, byte(age)}), 4000)
				samples = append(samples, handshake.Sample{Client: client, Service: web, Age: age, WasRepeated: true})
			}
			now = now.Add(handshake.RoundInterval)
			findings = ledger.AddRound(now, handshake.Round{Samples: samples, FindOffer: rs.newOfferFinder(s), HasNamedServices: usesIPVS})
		}
		rs.handshakes.Store(findings)
		if !rs.mode.(*routedMode).findLatestAnswerLike(web).IsZero() {
			t.Errorf("IPVS %v: the checks excuse failed probes", usesIPVS)
		}
		if !usesIPVS && !slices.Contains(findings.Failing, web) {
			t.Errorf("the checks hide a server that has never answered; failing: %v", findings.Failing)
		}
	}
}
