package partition

import (
	"fmt"
	"net/netip"
)

// A Class is a kind of packet, such as one that opens a flow or one of an established flow. A
// director keeps one set of buckets for each of those two kinds, and the class selects the
// set.
type Class uint8

const (
	// NotOurs is a packet that is not for a virtual address. The filters leave it alone.
	NotOurs Class = iota

	// Open is a packet that may open a flow: a TCP SYN without ACK, an SCTP INIT, or any
	// packet of another protocol. Exactly one director admits it.
	Open

	// Rest is a TCP or SCTP packet of an established flow. While its bucket moves, both
	// directors may admit it.
	Rest

	// Fragment is an IP fragment. Every director with a lease admits it, and the ports of the
	// reassembled datagram decide the bucket.
	Fragment

	// Neighbour is an IPv6 neighbour discovery message, which belongs to no flow. The filters
	// leave it untouched, so packet sockets see it and the IP layer does not.
	Neighbour

	// Malformed is a packet that ends before the fields that decide its bucket. No director
	// admits it.
	Malformed
)

// String returns the class's name.
func (c Class) String() string {
	names := [...]string{"not ours", "open", "rest", "fragment", "neighbour discovery", "malformed"}
	if int(c) >= len(names) {
		return fmt.Sprintf("class %d", c)
	}
	return names[c]
}

// ByAddress is the value of Decision.Division for a packet that no service's division applies
// to, such as a ping. Only the client's address is hashed to find its bucket.
const ByAddress = -1

// A Decision is a packet's class and bucket. The director that admits packets of this Class in
// this Bucket gets the packet.
type Decision struct {
	Class Class
	// Bucket is -1 unless Class is Open or Rest.
	Bucket int
	// Division is an index into Divider.Divisions, or ByAddress.
	Division int
	// Quoted is set if the packet is an ICMP error, and the packet that it quotes decided the
	// bucket.
	Quoted bool
}

// Decide returns the class and bucket of a packet to the shared MAC, or to the inside MAC of
// LVS-NAT. It is the specification of the filters, which are tested against it packet by
// packet. It does not allocate.
func (d *Divider) Decide(p *Packet) Decision {
	outside := d.IsVIP(p.Dst)
	switch {
	case !outside && !d.isRealServerAddr(p.Src):
		return Decision{Class: NotOurs, Bucket: -1, Division: ByAddress}
	case p.Fragment:
		return Decision{Class: Fragment, Bucket: -1, Division: ByAddress}
	case !outside:
		return d.decideFromRealServer(p)
	}
	switch p.Proto {
	case TCP, SCTP:
		class := Rest
		if p.Opens {
			class = Open
		}
		return d.decideByPorts(p, class)
	case UDP:
		return d.decideByPorts(p, Open)
	case protoICMP, protoICMPv6:
		return d.decideICMP(p)
	}
	return d.decideBySourceAddr(p)
}

func (d *Divider) decideByPorts(p *Packet, class Class) Decision {
	if p.Short {
		return Decision{Class: Malformed, Bucket: -1, Division: ByAddress}
	}
	client, vip := netip.AddrPortFrom(p.Src, p.SrcPort), netip.AddrPortFrom(p.Dst, p.DstPort)
	i := d.divisionIndex(p.Proto, vip)
	return Decision{Class: class, Bucket: d.bucketWithoutUnmapping(d.Divisions[i], client, vip), Division: i}
}

// decideICMP gives an ICMP error the bucket of the flow that it quotes, so that the flow's
// director learns the path MTU. If the quoted packet has no readable ports, the quoted
// client's address decides, because the error's own source is some router. All other ICMP
// messages are divided by their source address.
func (d *Divider) decideICMP(p *Packet) Decision {
	if p.Proto == protoICMPv6 && p.Src.Is6() && !p.Short && p.ICMP >= NeighbourDiscoveryTypes[0] && p.ICMP <= NeighbourDiscoveryTypes[1] {
		return Decision{Class: Neighbour, Bucket: -1, Division: ByAddress}
	}
	q := p.Quote
	switch {
	case !q.Dst.IsValid():
		return d.decideBySourceAddr(p)
	case !q.Readable:
		return Decision{Class: Open, Bucket: d.addrBucketWithoutUnmapping(q.Dst), Division: ByAddress, Quoted: true}
	}
	client, vip := netip.AddrPortFrom(q.Dst, q.DstPort), netip.AddrPortFrom(q.Src, q.SrcPort)
	i := d.divisionIndex(q.Proto, vip)
	return Decision{Class: Open, Bucket: d.bucketWithoutUnmapping(d.Divisions[i], client, vip), Division: i, Quoted: true}
}

func (d *Divider) decideBySourceAddr(p *Packet) Decision {
	return Decision{Class: Open, Bucket: d.addrBucketWithoutUnmapping(p.Src), Division: ByAddress}
}
