package lan

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/vishvananda/netlink"
)

// With Config.Own, all addresses of a virtual network on the LAN are announced, because hosts
// have ARP entries for them. Routed networks and very large networks are not announced.
func TestOnLinkNetworksAreAnnouncedWithOwnMAC(t *testing.T) {
	inNamespace(t, func(t *testing.T) {
		eth0, err := netlink.LinkByName("eth0")
		must(t, err)
		must(t, netlink.AddrAdd(eth0, &netlink.Addr{IPNet: ipNet(netip.PrefixFrom(netip.MustParseAddr("10.9.0.2"), 16))}))
		onLAN, routed, large := netip.MustParsePrefix("10.9.0.96/30"), netip.MustParsePrefix("192.0.2.0/30"), netip.MustParsePrefix("10.9.16.0/20")
		for _, own := range []bool{true, false} {
			cfg := testConfig()
			cfg.VIPs, cfg.Own = append(cfg.VIPs, onLAN, routed, large), own
			want := []string{"10.9.0.100"}
			if own {
				cfg.MAC = eth0.Attrs().HardwareAddr
				want = append(want, "10.9.0.96", "10.9.0.97", "10.9.0.98", "10.9.0.99")
			}
			l, err := Open(cfg)
			must(t, err)
			w := openWire(t)
			must(t, l.Announce())
			// The requests come first, and then the replies.
			for i, vip := range slices.Concat(want, want) {
				p, _ := w.next(t)
				if int(p.op) != arpOpRequest+i/len(want) || p.senderIP.String() != vip || p.targetIP != p.senderIP || p.senderMAC != [6]byte(cfg.MAC) {
					t.Errorf("own MAC %v: announced %+v, want %s", own, p, vip)
				}
			}
			// A second announcement starts with the first address, so nothing else was sent in
			// between.
			must(t, l.Announce())
			if p, _ := w.next(t); p.senderIP != vip {
				t.Errorf("own MAC %v: announced %v, too", own, p.senderIP)
			}
			tooLarge, err := l.UnannouncedNetworks()
			if must(t, err); own != slices.Equal(tooLarge, []netip.Prefix{large}) {
				t.Errorf("own MAC %v: too large: %v", own, tooLarge)
			}
			must(t, w.Close())
			must(t, l.Close())
		}
	})
}

// A failure to announce one address does not stop the others.
func TestAnnounceContinuesAfterFailedAddress(t *testing.T) {
	inNamespace(t, func(t *testing.T) {
		cfg := testConfig()
		cfg.VIPs = append(hostPrefixes(netip.MustParseAddr("2001:db8::100")), cfg.VIPs...)
		l, err := Open(cfg)
		must(t, err)
		defer l.Close()
		w := openWire(t)
		defer w.Close()
		must(t, l.ndSocket.Close())
		if err := l.Announce(); err == nil {
			t.Error("no error of the address that was not announced")
		}
		if p, _ := w.next(t); p.senderIP != vip {
			t.Errorf("announced %v, want %v", p.senderIP, vip)
		}
	})
}
