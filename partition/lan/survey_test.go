package lan

import (
	"net/netip"
	"testing"
)

type sightingCase struct {
	name  string
	frame []byte
	want  Sighting
}

func sightingCases() (*Survey, []sightingCase) {
	addr, mac := netip.MustParseAddr, [6]byte{2, 9}
	vip4, vip6, host4, host6 := addr("10.9.0.100"), addr("2001:db8::100"), addr("10.9.0.1"), addr("fe80::1")
	arp := func(op uint16, from, to netip.Addr) []byte {
		return (&arpPacket{op: op, senderMAC: mac, senderIP: from, targetIP: to}).appendFrame(nil, broadcastMAC, mac)
	}
	nd := func(icmpType byte, target netip.Addr) []byte {
		return (&ndPacket{icmpType: icmpType, src: host6, dst: allNodesGroup, target: target, mac: mac}).appendFrame(nil, broadcastMAC, mac)
	}
	packet := func(etherType string, offset int, to netip.Addr) []byte {
		b := make([]byte, 60)
		copy(b[6:], mac[:])
		copy(b[12:], etherType)
		copy(b[offset:], to.AsSlice())
		return b
	}
	return &Survey{vips: []netip.Prefix{netip.PrefixFrom(vip4, 32), netip.PrefixFrom(vip6, 128)}}, []sightingCase{
		{"an ARP request for the address", arp(arpOpRequest, host4, vip4), Sighting{mac, host4, true}},
		{"an ARP reply", arp(arpOpReply, host4, addr("10.9.0.2")), Sighting{mac, host4, false}},
		{"a check for a conflict", arp(arpOpRequest, netip.IPv4Unspecified(), vip4), Sighting{MAC: mac}},
		{"an announcement", arp(arpOpRequest, vip4, vip4), Sighting{MAC: mac}},
		{"a solicitation of the address", nd(neighbourSolicitation, vip6), Sighting{mac, host6, true}},
		{"an advertisement", nd(neighbourAdvertisement, addr("2001:db8::1")), Sighting{mac, addr("2001:db8::1"), false}},
		{"an IPv4 packet", packet("\x08\x00", ipv4DstOffset, vip4), Sighting{MAC: mac, IsForVIP: true}},
		{"an IPv6 packet", packet("\x86\xdd", ipv6DstOffset, vip6), Sighting{MAC: mac, IsForVIP: true}},
		{"a packet for another address", packet("\x08\x00", ipv4DstOffset, host4), Sighting{MAC: mac}},
	}
}

func TestSurveyTellsClientsFromOtherHosts(t *testing.T) {
	s, cases := sightingCases()
	for _, c := range cases {
		if got, ok := s.parseSighting(c.frame); !ok || got != c.want {
			t.Errorf("%s: %+v, %v; want %+v", c.name, got, ok, c.want)
		}
	}
}

func FuzzParseSighting(f *testing.F) {
	s, cases := sightingCases()
	for _, c := range cases {
		f.Add(c.frame)
	}
	f.Fuzz(func(t *testing.T, frame []byte) {
		if seen, ok := s.parseSighting(frame); ok && s.isVIP(seen.Addr) {
			t.Errorf("a virtual IP counts as a host: %+v", seen)
		}
	})
}
