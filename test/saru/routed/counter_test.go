package main

import (
	"strings"
	"testing"

	"saru/test/need"
)

func TestRoutedPacketsAreCountedWithEachKindOfAddressList(t *testing.T) {
	need.Packages(t, "nftables")
	t.Parallel()
	for name, addresses := range map[string]string{
		"one":      `["192.0.2.10", "2001:db8::10"]`,
		"several":  `["192.0.2.10", "192.0.2.11", "2001:db8::10", "2001:db8::12"]`,
		"networks": allRoutedVIPs,
	} {
		t.Run(name, func(t *testing.T) {
			l := newRoutedLab(t, 1, "")
			l.editConfig(`["192.0.2.10"]`, addresses)
			d1 := l.nodes[0]
			// Release 0.3.0 leaves this table.
			d1.exec("nft", "add", "table", "inet", "saru-traffic")
			l.startReady()
			l.routeTo(d1)
			var before uint64
			for _, addr := range []string{d1.addr, "2001:db8:1:1::2", routedVIP, "2001:db8::10"} {
				_ = l.connectTo(addr) // No server listens.
				st, err := d1.status()
				l.must(err)
				if isVIP := strings.Contains(addresses, addr); isVIP != (st.Share.Route.Packets > before) {
					t.Errorf("a connection to %s took the count from %d to %d", addr, before, st.Share.Route.Packets)
				}
				before = st.Share.Route.Packets
			}
			if tables := l.run(d1.ns, "nft list tables"); tables != "" {
				t.Errorf("counting needs no table, but there is:\n%s", tables)
			}
		})
	}
}
