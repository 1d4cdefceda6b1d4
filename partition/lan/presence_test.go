package lan

import (
	"net/netip"
	"os/exec"
	"slices"
	"testing"

	"saru/internal/desired"
)

func TestChangesAreNoticedAmongManyAddresses(t *testing.T) {
	inNamespace(t, func(t *testing.T) {
		cfg := testConfig()
		cfg.VIPs = nil
		for i := range byte(200) {
			cfg.VIPs = append(cfg.VIPs, hostPrefixes(netip.AddrFrom4([4]byte{10, 8, 0, i + 1}))...)
		}
		l, err := Open(cfg)
		must(t, err)
		defer l.Close()
		countDifferences := func() int {
			found, err := l.Found()
			must(t, err)
			return len(desired.Differences(l.Wanted(), found))
		}
		must(t, exec.Command("sh", "-c", "ip addr del 10.8.0.200/32 dev lo && ip addr add 10.8.0.150/32 dev eth0").Run())
		if n := countDifferences(); n != 1 {
			t.Errorf("%d differences without one address", n)
		}
		if stray, err := l.VIPsOnInterface(); err != nil || !slices.Equal(stray, []netip.Addr{netip.MustParseAddr("10.8.0.150")}) {
			t.Errorf("on the interface: %v, %v", stray, err)
		}
		must(t, l.Restore())
		must(t, exec.Command("ip", "route", "del", "local", "10.8.0.199", "table", "local").Run())
		for range 1 + len(cfg.VIPs)/maxRouteQueries {
			countDifferences()
		}
		if first, second := countDifferences(), countDifferences(); first != 1 || second != 1 {
			t.Errorf("%d and then %d differences without one route", first, second)
		}
	})
}
