package source

import (
	"encoding/binary"
	"hash/fnv"
	"math"
	"net/netip"

	"saru/conntable"
)

// A persistence engine creates many templates for one client and service; SIP
// creates one per call id. The kernel distinguishes them by the engine's data
// (net/netfilter/ipvs/ip_vs_pe_sip.c, ip_vs_sip_ct_match). The mirror stores a hash
// of that data in the client's port, which templates do not use. Two calls of one
// client collide once in 65,535 times; the mirror then keeps the later one.

// KeyCall gives a template of a persistence engine the key that it has in the
// mirror. It also removes the real server's port from a template for all ports, which
// has one only if syncd injected it (ports.go).
func KeyCall(c *conntable.Connection) {
	if c.Template && c.Virtual.Port() == 0 {
		c.Dest = netip.AddrPortFrom(c.Dest.Addr(), 0)
	}
	if !c.Template || len(c.PEData) == 0 {
		return
	}
	h := fnv.New32a()
	h.Write(c.PEData)
	c.Client = netip.AddrPortFrom(c.Client.Addr(), uint16(1+h.Sum32()%math.MaxUint16))
}

// KeyOf returns the mirror's key for a connection in the kernel's form.
func KeyOf(c *conntable.Connection) conntable.Key {
	k := *c
	KeyCall(&k)
	return k.Key
}

// IsCall reports whether k is the key of a persistence engine's template.
func IsCall(k *conntable.Key) bool { return k.Template && k.Client.Port() != 0 }

// ClientOf returns the client as the kernel shows it.
func ClientOf(k *conntable.Key) netip.AddrPort {
	if k.Template {
		return netip.AddrPortFrom(k.Client.Addr(), 0)
	}
	return k.Client
}

// MarkOf returns the mark of the fwmark service that c may belong to. A fwmark
// template has the mark as its virtual address (net/netfilter/ipvs/ip_vs_core.c,
// ip_vs_sched_persist).
func MarkOf(c *conntable.Connection) uint32 {
	if c.Template && c.Protocol == 0 && c.Virtual.Addr().Is4() {
		b := c.Virtual.Addr().As4()
		return binary.BigEndian.Uint32(b[:])
	}
	return c.FWMark
}
