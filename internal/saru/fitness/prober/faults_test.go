package prober

import (
	"net/netip"
	"testing"

	"saru/internal/saru/host/ifcheck"
)

func TestWrongInterfaceFailsClientsOnlyIfThatIsCertain(t *testing.T) {
	for name, c := range map[string]struct{ hasOwnNetwork, hasRouter, failsClients bool }{
		"the wrong interface":          {true, false, true},
		"and a router on it":           {true, true, false},
		"an interface without address": {false, false, false},
	} {
		m := &ifcheck.Mismatch{Addr: netip.MustParseAddr("10.9.0.100"), OtherDevice: "eth0", HasOwnNetwork: c.hasOwnNetwork}
		if f := describeMismatch("eth1", m, func(bool) bool { return c.hasRouter }); !f.IsActive() || f.FailsClients != c.failsClients {
			t.Errorf("%s: %+v", name, f)
		}
	}
}
