package lan

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/vishvananda/netlink"
)

// Where the virtual addresses have the interface's own MAC, all addresses of a
// network on the LAN are announced: hosts there have ARP entries for them. Not
// announced are networks that are routed here, and too large ones.
func TestAnnounceNetworks(t *testing.T) {
	inNamespace(t, func(t *testing.T) {
		eth0, err := netlink.LinkByName("eth0")
		must(t, err)
		must(t, netlink.AddrAdd(eth0, &netlink.Addr{IPNet: ipNet(netip.PrefixFrom(netip.MustParseAddr("10.9.0.2"), 16))}))
		onLAN, routed, large := netip.MustParsePrefix("10.9.0.96/30"), netip.MustParsePrefix("192.0.2.0/30"), netip.MustParsePrefix("10.9.16.0/20")
		for _, own := range []bool{true, false} {
			cfg := config()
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
			for _, vip := range want {
				p, _ := w.next(t)
				if p.sender.String() != vip || p.target != p.sender || p.senderMAC != [6]byte(cfg.MAC) {
					t.Errorf("own MAC %v: announced %+v, want %s", own, p, vip)
				}
			}
			must(t, l.Announce()) // begins with the first again
			if p, _ := w.next(t); p.sender != vip {
				t.Errorf("own MAC %v: announced %v, too", own, p.sender)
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

// An address that cannot be announced keeps no other from it.
func TestAnnounceTheOthers(t *testing.T) {
	inNamespace(t, func(t *testing.T) {
		cfg := config()
		cfg.VIPs = append(hosts(netip.MustParseAddr("2001:db8::100")), cfg.VIPs...)
		l, err := Open(cfg)
		must(t, err)
		defer l.Close()
		w := openWire(t)
		defer w.Close()
		must(t, l.nd.Close())
		if err := l.Announce(); err == nil {
			t.Error("no error of the address that was not announced")
		}
		if p, _ := w.next(t); p.sender != vip {
			t.Errorf("announced %v, want %v", p.sender, vip)
		}
	})
}
