package lan

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
)

// maxAnnouncedAddrs limits how many addresses of virtual networks are announced. Every
// announcement is a broadcast, and switches limit the rate of broadcasts.
const maxAnnouncedAddrs = 1024

// Announce broadcasts the MAC of the virtual addresses, so that hosts replace a stale MAC in
// their caches. It sends ARP announcements (RFC 5227 section 2.3), gratuitous ARP replies for
// routers that ignore those, and unsolicited neighbour advertisements (RFC 4861 section 7.2.6).
//
// The addresses of a virtual network are announced only with Config.Own, because only then
// does their MAC change with the master. The network must also be on the LAN: other networks
// are routed to the directors.
func (l *LAN) Announce() error {
	own, err := l.sourceMAC()
	if err != nil {
		return err
	}
	networks, _, firstErr := l.onLinkNetworks()
	var addrs []netip.Addr
	for _, v := range l.VIPs() {
		if v.IsSingleIP() {
			addrs = append(addrs, v.Addr())
		}
	}
	for _, v := range networks {
		for a := v.Addr(); v.Contains(a); a = a.Next() {
			addrs = append(addrs, a)
		}
	}
	var flags byte
	if slices.ContainsFunc(addrs, netip.Addr.Is6) {
		flags = l.advertisementFlags()
	}
	// A lost frame affects only one address, so continue with the others.
	for _, a := range addrs {
		if a.Is4() {
			firstErr = cmp.Or(firstErr, l.sendGratuitousARP(arpOpRequest, a, own))
		} else {
			firstErr = cmp.Or(firstErr, l.sendUnsolicitedAdvertisement(flags, a, own))
		}
	}
	// The replies go last. Fewer hosts need them, and a switch may drop the end of a burst.
	for _, a := range addrs {
		if a.Is4() {
			firstErr = cmp.Or(firstErr, l.sendGratuitousARP(arpOpReply, a, own))
		}
	}
	return firstErr
}

// UnannouncedNetworks returns the virtual networks on the LAN that are too large to be
// announced. After a change of the master, hosts send these networks' packets to the
// old one until their ARP entries expire.
func (l *LAN) UnannouncedNetworks() ([]netip.Prefix, error) {
	_, tooLarge, err := l.onLinkNetworks()
	return tooLarge, err
}

// onLinkNetworks returns the virtual IPv4 networks whose addresses hosts resolve by ARP to the
// interface's own MAC. The networks that are too large to announce are returned separately.
func (l *LAN) onLinkNetworks() (announced, tooLarge []netip.Prefix, err error) {
	if !l.cfg.Own {
		return nil, nil, nil
	}
	have, err := l.Addrs()
	if err != nil {
		return nil, nil, fmt.Errorf("lan: list addresses of %s: %w", l.cfg.Interface, err)
	}
	left := maxAnnouncedAddrs
	for _, v := range l.VIPs() {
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

func (l *LAN) sendGratuitousARP(op uint16, vip netip.Addr, own [6]byte) error {
	p := arpPacket{op: op, senderMAC: l.vipMAC(), senderIP: vip, targetIP: vip}
	if op == arpOpReply {
		// A gratuitous reply repeats the MAC (RFC 5944 section 4.6).
		p.targetMAC = p.senderMAC
	}
	var buf [arpFrameLen]byte
	return l.writeFrame(l.arpSocket, p.appendFrame(buf[:0], broadcastMAC, own))
}

func (l *LAN) sendUnsolicitedAdvertisement(flags byte, vip netip.Addr, own [6]byte) error {
	p := ndPacket{icmpType: neighbourAdvertisement, flags: flags, src: vip, dst: allNodesGroup, target: vip, mac: l.vipMAC()}
	var buf [ndFrameLen]byte
	return l.writeFrame(l.ndSocket, p.appendFrame(buf[:0], multicastMAC(allNodesGroup), own))
}
