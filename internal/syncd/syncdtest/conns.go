package syncdtest

import (
	"net/netip"
	"time"

	"saru/conntable"
)

// The service of the tests, and its real servers.
var (
	VIP   = netip.MustParseAddrPort("10.9.0.100:80")
	RealA = netip.MustParseAddrPort("192.168.6.10:80")
	RealB = netip.MustParseAddrPort("192.168.6.11:80")
)

// TCP returns connection number i. Even ones go to RealA, odd ones to RealB.
func TCP(i int, state uint16, timeout time.Duration) conntable.Connection {
	c := conntable.Connection{
		Key: conntable.Key{
			Client:  netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 1, byte(i >> 16), byte(i >> 8)}), uint16(1024+i&0xff)),
			Virtual: VIP, Protocol: 6,
		},
		Dest: RealA, State: state, Flags: conntable.FlagFwdGate, Timeout: timeout,
	}
	if i%2 == 1 {
		c.Dest = RealB
	}
	return c
}

// Template returns a client's persistence template.
func Template(client string, dest netip.AddrPort) conntable.Connection {
	c := TCP(0, 1, 300*time.Second)
	c.Client = netip.AddrPortFrom(netip.MustParseAddr(client), 0)
	c.Template, c.Flags, c.Dest = true, c.Flags|conntable.FlagTemplate, dest
	return c
}
