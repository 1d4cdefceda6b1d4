package setup

import (
	"testing"
)

func TestTunnelIsNotTheSharesInterface(t *testing.T) {
	m := newMachine(fakeDisk{})
	m.interfacesWithoutMAC = []string{"lo", "wg0"}
	for _, addresses := range []string{"10.9.8.1/24 dev wg0", "10.9.8.1/24 dev wg0\n10.9.0.100"} {
		file, _ := convertKeepalived(t, m, Request{}, formatInstance("VI_1", addresses, "state MASTER"))
		if shares, _ := parseSaruTOML(t, file); shares[0].Interface != "eth0" || shares[0].Addresses[0] != "10.9.8.1/24 dev wg0" {
			t.Errorf("got\n%s", file)
		}
	}
}
