package services

import (
	"net"
	"net/netip"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"saru/ipvs"
)

// The chooser sees every listener of the machine, so these tests take addresses that no other
// package's tests use.

func TestResetsAreHeldAtInputOnlyWhereThatProtectsAsWell(t *testing.T) {
	listen := func(addr string) uint16 {
		l, err := net.Listen("tcp4", addr)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		return uint16(l.Addr().(*net.TCPAddr).Port)
	}
	vip := netip.MustParseAddr("127.83.0.7")
	vips := []netip.Prefix{netip.PrefixFrom(vip, 32)}
	tcp := func(port uint16) ipvs.Service {
		return ipvs.Service{Protocol: unix.IPPROTO_TCP, Addr: netip.AddrPortFrom(vip, port)}
	}
	plain := tcp(listen("127.83.0.8:0"))
	foreign := ipvs.Service{Protocol: unix.IPPROTO_UDP, Addr: netip.MustParseAddrPort("192.0.2.1:53")}
	for name, needsOutput := range map[string]ipvs.Service{
		"UDP":                         {Protocol: unix.IPPROTO_UDP, Addr: plain.Addr},
		"SCTP":                        {Protocol: unix.IPPROTO_SCTP, Addr: plain.Addr},
		"a firewall mark":             {FWMark: 1, Family: unix.AF_INET},
		"all ports":                   tcp(0),
		"a listener at the address":   tcp(listen("127.83.0.7:0")),
		"a listener at all addresses": tcp(listen(":0")),
	} {
		var c ResetHookChooser
		start := time.Now()
		for i, step := range []struct {
			after              time.Duration
			services           []ipvs.Service
			isAtInput, isKnown bool
		}{
			{0, []ipvs.Service{plain, foreign}, true, true},
			{0, []ipvs.Service{foreign}, false, false},
			{0, []ipvs.Service{plain, needsOutput}, false, true},
			{outputHookMemory / 2, []ipvs.Service{plain}, false, true},
			{outputHookMemory, []ipvs.Service{plain}, true, true},
		} {
			if isAtInput, isKnown := c.Choose(start.Add(step.after), vips, step.services); isAtInput != step.isAtInput || isKnown != step.isKnown {
				t.Errorf("%s, step %d: at input %t, known %t", name, i, isAtInput, isKnown)
			}
		}
	}
}

func TestOnLANAnyListenerAtVirtualAddressNeedsOutputHook(t *testing.T) {
	c := ResetHookChooser{IsOnLAN: true}
	vips := []netip.Prefix{netip.MustParsePrefix("127.83.0.9/32")}
	udp := []ipvs.Service{{Protocol: unix.IPPROTO_UDP, Addr: netip.MustParseAddrPort("127.83.0.9:53")}}
	if isAtInput, _ := c.Choose(time.Now(), vips, udp); !isAtInput {
		t.Error("UDP needs the output hook")
	}
	l, err := net.Listen("tcp4", "127.83.0.9:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if isAtInput, _ := c.Choose(time.Now(), vips, udp); isAtInput {
		t.Error("the listener does not need the output hook")
	}
}
