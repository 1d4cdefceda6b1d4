package lan

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
)

// maxAnnounced is how many addresses of virtual networks are announced. Every
// announcement is a broadcast, and switches limit the rate of those.
const maxAnnounced = 1024

// Announce sends the LAN the MAC of the virtual addresses (an ARP announcement,
// RFC 5227 section 2.3; an unsolicited advertisement, RFC 4861 section 7.2.6),
// so that caches replace a director's own MAC.
//
// Addresses of a network are announced only with Own, where their MAC changes
// with the master, and only if the network is on the LAN: others are routed here.
func (l *LAN) Announce() error {
	own, err := l.source()
	if err != nil {
		return err
	}
	networks, _, first := l.onLink()
	// A lost frame affects only one address, so continue with the others.
	announce := func(a netip.Addr) { first = cmp.Or(first, l.announce(a, own)) }
	for _, v := range l.cfg.VIPs {
		if v.IsSingleIP() {
			announce(v.Addr())
		}
	}
	for _, v := range networks {
		for a := v.Addr(); v.Contains(a); a = a.Next() {
			announce(a)
		}
	}
	return first
}

// UnannouncedNetworks returns the virtual networks on the LAN that are too large to be
// announced. After a change of the master, hosts send these networks' packets to the
// old one until their ARP entries expire.
func (l *LAN) UnannouncedNetworks() ([]netip.Prefix, error) {
	_, tooLarge, err := l.onLink()
	return tooLarge, err
}

// onLink returns the virtual IPv4 networks that hosts resolve by ARP to the
// interface's own MAC. It separates those that are too large to be announced.
func (l *LAN) onLink() (announced, tooLarge []netip.Prefix, err error) {
	if !l.cfg.Own {
		return nil, nil, nil
	}
	have, err := l.Addrs()
	if err != nil {
		return nil, nil, fmt.Errorf("lan: list addresses of %s: %w", l.cfg.Interface, err)
	}
	left := maxAnnounced
	for _, v := range l.cfg.VIPs {
		if v.IsSingleIP() || !v.Addr().Is4() || !slices.ContainsFunc(have, v.Overlaps) {
			continue
		}
		if size := 1 << (32 - v.Bits()); size <= left {
			announced, left = append(announced, v), left-size
		} else {
			tooLarge = append(tooLarge, v)
		}
	}
	return announced, tooLarge, nil
}

func (l *LAN) announce(vip netip.Addr, own [6]byte) error {
	var buf [ndLen]byte
	if vip.Is4() {
		p := arpPacket{op: opRequest, senderMAC: l.advertised(), sender: vip, target: vip}
		return l.write(l.arp, p.appendFrame(buf[:0], broadcast, own))
	}
	p := ndPacket{kind: advertisement, flags: l.ndFlags(), src: vip, dst: allNodes, target: vip, mac: l.advertised()}
	return l.write(l.nd, p.appendFrame(buf[:0], multicastMAC(allNodes), own))
}
