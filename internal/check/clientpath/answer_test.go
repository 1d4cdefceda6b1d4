package clientpath

import (
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"saru/health"
)

func FuzzParseAnswer(f *testing.F) {
	for _, family := range families {
		out := flow{netip.AddrPortFrom(family.director, firstSourcePort), netip.AddrPortFrom(family.virtual, 80), defaultHopLimit}
		icmp, unreachable := uint8(unix.IPPROTO_ICMP), byte(icmp4Unreachable)
		if family == ip6 {
			icmp, unreachable = unix.IPPROTO_ICMPV6, icmp6Unreachable
		}
		for _, packet := range [][]byte{out.tcpPacket(flagSYN|flagACK, 1), out.echoRequest(1), out.udpPacket(nil, true), out.encapsulate(new(health.Tunnel), out.echoRequest(1))} {
			f.Add(false, packet)
			f.Add(false, out.ipPacket(icmp, append([]byte{unreachable, 0, 0, 0, 0, 0, 0, 0}, packet...)))
		}
	}
	f.Add(true, arpRequestPacket(mac{2}, ip4.virtual, ip4.director))
	f.Fuzz(func(t *testing.T, isARP bool, packet []byte) {
		etherType := uint16(unix.ETH_P_IP)
		if isARP {
			etherType = unix.ETH_P_ARP
		}
		if a, ok := parseAnswer(etherType, mac{2}, packet); ok && (a.kind == 0 || !a.probedAddr.IsValid() && !a.addr.IsValid()) {
			t.Errorf("the answer %+v is about nothing", a)
		}
	})
}

// A longer cause would be cut on its way between directors, and then have no remedy.
func TestFaultTextsFitVerdictSizeLimit(t *testing.T) {
	for _, fault := range []Fault{
		Unreachable, NoAnswer, LacksVirtualAddress, LacksTunnel, NoAnswerThroughTunnel4, NoAnswerThroughTunnel6, NotListening,
		PortFiltered, BehindRouter, AnswersARPForVIP, AnswersSolicitationsForVIP, SendsARPFromVIP,
	} {
		if len(fault) > 120 {
			t.Errorf("%q has %d bytes", fault, len(fault))
		}
	}
}
