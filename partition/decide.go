package partition

import (
	"fmt"
	"net/netip"
)

// A Class says by which of a director's sets of buckets a packet is judged.
type Class uint8

const (
	// NotOurs: for no virtual address. The filters leave it alone.
	NotOurs Class = iota

	// Open packets may open a flow, and exactly one director takes them: TCP
	// SYN without ACK, SCTP INIT, and everything that is not TCP or SCTP.
	Open

	// Rest is all other TCP and SCTP. While a bucket changes hands both
	// directors may take it.
	Rest

	// Fragment: a fragment. Every director with a lease takes it; the datagram is
	// decided by its ports when it is whole.
	Fragment

	// Neighbour discovery belongs to no flow. The filters leave it untouched, so
	// packet sockets see it and the IP layer does not.
	Neighbour

	// Malformed packets end before the fields that decide them. Nobody takes
	// them.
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

// ByAddress is the Decision.Division of packets that only the client's address
// decides.
const ByAddress = -1

// A Decision names a packet's owner: the director that has Bucket in its set for
// Class.
type Decision struct {
	Class    Class
	Bucket   int  // of Open and Rest; else -1
	Division int  // number in Divider.Divisions, or ByAddress
	Quoted   bool // decided by what an ICMP error quotes
}

// Decide judges a packet to the shared MAC, or to the inside MAC of LVS-NAT. It is the
// specification of the filters, which are tested against it packet by packet. It does
// not allocate.
func (d *Divider) Decide(p *Packet) Decision {
	outside := d.IsVIP(p.Dst)
	switch {
	case !outside && !d.isInside(p.Src):
		return Decision{Class: NotOurs, Bucket: -1, Division: ByAddress}
	case p.Fragment:
		return Decision{Class: Fragment, Bucket: -1, Division: ByAddress}
	case !outside:
		return d.fromInside(p)
	}
	switch p.Proto {
	case TCP, SCTP:
		class := Rest
		if p.Opens {
			class = Open
		}
		return d.ported(p, class)
	case UDP:
		return d.ported(p, Open)
	case protoICMP, protoICMPv6:
		return d.icmp(p)
	}
	return d.byAddress(p)
}

func (d *Divider) ported(p *Packet, class Class) Decision {
	if p.Short {
		return Decision{Class: Malformed, Bucket: -1, Division: ByAddress}
	}
	client, vip := netip.AddrPortFrom(p.Src, p.SrcPort), netip.AddrPortFrom(p.Dst, p.DstPort)
	i := d.division(p.Proto, vip)
	return Decision{Class: class, Bucket: d.bucket(d.Divisions[i], client, vip), Division: i}
}

// icmp judges an error by the flow that it quotes, so that the director that
// has the flow learns the path's MTU. If that has no ports, or they cannot be
// read, the quoted client decides: the error's own source is some router. All
// else is judged by the source address.
func (d *Divider) icmp(p *Packet) Decision {
	if p.Proto == protoICMPv6 && p.Src.Is6() && !p.Short && p.ICMP >= NeighbourDiscoveryTypes[0] && p.ICMP <= NeighbourDiscoveryTypes[1] {
		return Decision{Class: Neighbour, Bucket: -1, Division: ByAddress}
	}
	q := p.Quote
	switch {
	case !q.Dst.IsValid():
		return d.byAddress(p)
	case !q.Readable:
		return Decision{Class: Open, Bucket: d.addrBucket(q.Dst), Division: ByAddress, Quoted: true}
	}
	client, vip := netip.AddrPortFrom(q.Dst, q.DstPort), netip.AddrPortFrom(q.Src, q.SrcPort)
	i := d.division(q.Proto, vip)
	return Decision{Class: Open, Bucket: d.bucket(d.Divisions[i], client, vip), Division: i, Quoted: true}
}

func (d *Divider) byAddress(p *Packet) Decision {
	return Decision{Class: Open, Bucket: d.addrBucket(p.Src), Division: ByAddress}
}
