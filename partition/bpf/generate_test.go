package bpf

import (
	"encoding/binary"
	"math/rand/v2"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"saru/partition"
)

// A generator draws plans and packets from a few addresses and ports, so that services
// overlap and packets hit them. Unlike the packets of package nft's tests, which must
// pass a bridge and the IP layer, these are often damaged.
type generator struct{ *rand.Rand }

func pick[T any](g generator, from ...T) T { return from[g.IntN(len(from))] }

func (g generator) oneIn(n int) bool { return g.IntN(n) == 0 }

func (g generator) bytes(n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(g.Uint32())
	}
	return b
}

// Subnets 0 to 3 may be virtual.
const (
	vipSubnets    = 4
	serversSubnet = 9
)

// addr returns one of a subnet's eight addresses.
func (g generator) addr(is4 bool, subnet int) netip.Addr {
	if is4 {
		return netip.AddrFrom4([4]byte{10, 9, byte(subnet), byte(g.IntN(8))})
	}
	// The first word equals an IPv4 address, so a lookup that forgets the family fails.
	return netip.AddrFrom16([16]byte{10, 9, byte(subnet), 1, 15: byte(g.IntN(8))})
}

func (g generator) client(is4 bool) netip.Addr {
	if !is4 && g.oneIn(8) {
		return netip.AddrFrom16(g.client(true).As16()) // IPv4-mapped
	}
	a, _ := netip.AddrFromSlice(g.bytes(g.addr(is4, 0).BitLen() / 8))
	return a
}

func prefixAround(a netip.Addr, hostBits int) netip.Prefix {
	return netip.PrefixFrom(a, a.BitLen()-hostBits).Masked()
}

func (g generator) division(nat bool) partition.Division {
	for {
		d := partition.Division{Sense: partition.Sense(1 + g.IntN(15)), Bits4: g.IntN(33), Bits6: g.IntN(129)}
		if g.oneIn(4) {
			d.Sense, d.Method = 1<<g.IntN(4), partition.ByBlock
		}
		if !nat || d.Sense&(partition.DstAddr|partition.DstPort) == 0 {
			return d
		}
	}
}

func (g generator) plan() partition.Plan {
	nat := g.oneIn(3)
	p := partition.Plan{Buckets: pick(g, 1, 64, 256, 256, 4096), Seed: g.Uint32(), Default: g.division(nat)}
	named := map[partition.Service]bool{}
	for _, i := range g.Perm(2 * vipSubnets)[:2+g.IntN(2*vipSubnets-1)] {
		is4, subnet := i%2 == 0, i/2
		vip := prefixAround(g.addr(is4, subnet), pick(g, 0, 2, 3, 3))
		p.VIPs = append(p.VIPs, vip)
		for range g.IntN(16) {
			s := partition.Service{
				Proto: pick(g, 0, pick(g, partition.ProtosWithPorts...)), VIP: prefixAround(g.addr(is4, subnet), g.IntN(4)), Port: pick[uint16](g, 0, 53, 80),
			}
			if !named[s] && s.VIP.Overlaps(vip) && s.VIP.Bits() >= vip.Bits() {
				named[s] = true
				s.Division = g.division(nat)
				p.Services = append(p.Services, s)
			}
		}
	}
	if nat {
		p.Inside = &partition.Inside{Networks: []netip.Prefix{prefixAround(g.addr(true, serversSubnet), 3), prefixAround(g.addr(false, serversSubnet), 2)}}
		for _, proto := range partition.ProtosWithPorts {
			p.Inside.Replies = append(p.Inside.Replies, partition.Reply{Proto: proto, Port: pick[uint16](g, 53, 80), Division: g.division(nat)})
		}
	}
	return p
}

// plainPlan returns a plan that gets plainAdmitProgram.
func (g generator) plainPlan() partition.Plan {
	p := g.plan()
	p.VIPs, p.Services, p.Inside = p.VIPs[:min(len(p.VIPs), maxInlineVIPs)], nil, nil
	return p
}

func (g generator) packet() []byte {
	is4 := g.oneIn(2)
	src, dst := g.client(is4), g.addr(is4, g.IntN(vipSubnets))
	if g.oneIn(4) {
		src, dst = g.addr(is4, serversSubnet), pick(g, src, src, dst)
	}
	b := g.ip(src, dst)
	if g.oneIn(4) {
		b[g.IntN(min(len(b), 64))] ^= 1 << g.IntN(8)
	}
	return append(b, g.bytes(pick(g, 0, 0, 20))...) // Ethernet's padding
}

func (g generator) ip(src, dst netip.Addr) []byte {
	proto := pick[byte](g, partition.TCP, partition.TCP, partition.UDP, partition.SCTP, unix.IPPROTO_GRE, unix.IPPROTO_AH)
	body := g.bytes(24)
	for _, port := range [][]byte{body, body[2:]} {
		binary.BigEndian.PutUint16(port, pick(g, 0, 53, 80, uint16(g.Uint32())))
	}
	body[12] %= 3 // SCTP's chunk
	if g.oneIn(3) {
		proto = pick[byte](g, unix.IPPROTO_ICMP, unix.IPPROTO_ICMPV6)
		kind := pick(g, 3, 3, g.IntN(14), 131+g.IntN(9))
		body = slices.Concat([]byte{byte(kind)}, g.bytes(7), g.ip(dst, pick(g, src, g.client(src.Is4()))))
	}
	for n := 0; src.Is6() && n < 6 && g.oneIn(3); n++ {
		header := append([]byte{proto, 1}, make([]byte, 14)...)
		proto = pick[byte](g, unix.IPPROTO_HOPOPTS, unix.IPPROTO_ROUTING, unix.IPPROTO_DSTOPTS, unix.IPPROTO_FRAGMENT)
		if proto == unix.IPPROTO_FRAGMENT {
			header = []byte{header[0], 0, 0, pick[byte](g, 0, 1, 8), 0, 0, 0, 0}
		}
		body = append(header, body...)
	}
	if g.oneIn(4) {
		body = body[:g.IntN(len(body))]
	}
	return ipPacket(src, dst, proto, pick(g, 0, 0, g.IntN(11)), body)
}

// ipPacket returns a packet. options is the number of words of IPv4 options.
func ipPacket(src, dst netip.Addr, proto byte, options int, body []byte) []byte {
	if n := len(body); src.Is6() {
		return slices.Concat([]byte{0x60, 0, 0, 0, byte(n >> 8), byte(n), proto, 64}, src.AsSlice(), dst.AsSlice(), body)
	}
	n := 20 + 4*options + len(body)
	header := []byte{byte(0x45 + options), 0, byte(n >> 8), byte(n), 0, 0, 0, 0, 64, proto, 0, 0}
	return slices.Concat(header, src.AsSlice(), dst.AsSlice(), make([]byte, 4*options), body)
}
