package partition

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// Under LVS-NAT the real servers' packets pass a director, too. That must be the director that
// has the flow. Any other director does not know the connection, and would forward the packet
// with the real server's own address, which gets the connection reset.
//
// A packet from a real server is a reply if a virtual service forwards to its source port. A
// reply is divided in the mirrored sense, since its destination is the client. Any other
// packet belongs to a flow that the real server opened, and only the remote address decides
// its bucket. The answers to such flows come to the masquerading address, which needs a
// Service with OutboundDivision so that they fall into the same bucket.

// An Inside describes the real servers' side of a share under LVS-NAT: where their packets
// come from, and how those packets map to buckets.
type Inside struct {
	// Networks contain the real servers' addresses.
	Networks []netip.Prefix
	// Replies has an entry for each port from which real servers answer clients.
	Replies []Reply
}

// A Reply gives the division of the packets that real servers send from one port. It is the
// division of the service that forwards to this port.
type Reply struct {
	// Proto is one of ProtosWithPorts.
	Proto uint8
	Port  uint16
	Division
}

// A ReplyPort is a protocol and a source port from which real servers answer clients.
type ReplyPort struct {
	Proto uint8
	Port  uint16
}

// OutboundDivision divides the flows that real servers open themselves, with the remote host
// in the role of the client. It yields the same bucket as AddrBucket.
var OutboundDivision = Division{Sense: SrcAddr, Method: ByHash}

var errNoRealServerNetworks = errors.New("inside: no networks of real servers given")

func (p *Plan) checkRealServerSide() error {
	if p.Inside == nil {
		return nil
	}
	in := &Inside{slices.Clone(p.Inside.Networks), slices.Clone(p.Inside.Replies)}
	p.Inside = in
	if len(in.Networks) == 0 {
		return errNoRealServerNetworks
	}
	for i, n := range in.Networks {
		if !n.IsValid() || n.Addr().Is4In6() {
			return fmt.Errorf("inside: network %v: use one such as 192.168.6.0/24", n)
		}
		in.Networks[i] = n.Masked()
		for _, m := range in.Networks[:i] {
			if m.Overlaps(n) {
				return fmt.Errorf("inside: networks %v and %v overlap: name each address once", m, n)
			}
		}
	}
	if err := checkHashesOnlyClientFields(p.Default); err != nil {
		return err
	}
	for _, s := range p.Services {
		if err := checkHashesOnlyClientFields(s.Division); err != nil {
			return fmt.Errorf("service %v: %w", s, err)
		}
	}
	slices.SortFunc(in.Replies, func(a, b Reply) int {
		return cmp.Or(cmp.Compare(a.Proto, b.Proto), cmp.Compare(a.Port, b.Port))
	})
	for i, r := range in.Replies {
		if !slices.Contains(ProtosWithPorts, r.Proto) || r.Port == 0 {
			return fmt.Errorf("inside: replies of protocol %d from port %d: use TCP, UDP or SCTP, and a port", r.Proto, r.Port)
		}
		if i > 0 && in.Replies[i-1].Proto == r.Proto && in.Replies[i-1].Port == r.Port {
			return fmt.Errorf("inside: replies from %s port %d are named twice", ProtoName(r.Proto), r.Port)
		}
		if err := errors.Join(r.Division.check(), checkHashesOnlyClientFields(r.Division)); err != nil {
			return fmt.Errorf("inside: replies from %s port %d: %w", ProtoName(r.Proto), r.Port, err)
		}
	}
	return nil
}

// checkHashesOnlyClientFields rejects a division that hashes the virtual address or port,
// because a real server's reply contains neither.
func checkHashesOnlyClientFields(d Division) error {
	if d.Sense&(DstAddr|DstPort) != 0 {
		return fmt.Errorf("sense %v: a real server's reply does not show which virtual IP and port it belongs to; "+
			"under LVS-NAT use src-port, src-addr or both", d.Sense)
	}
	return nil
}

// isRealServerAddr reports whether a is an address of the real servers' networks.
func (p *Plan) isRealServerAddr(a netip.Addr) bool {
	return p.Inside != nil && slices.ContainsFunc(p.Inside.Networks, func(n netip.Prefix) bool { return n.Contains(a) })
}

// decideFromRealServer is Decide for a packet from a real server.
func (d *Divider) decideFromRealServer(p *Packet) Decision {
	class := Open
	switch p.Proto {
	case TCP, SCTP:
		if !p.Opens {
			class = Rest
		}
		fallthrough
	case UDP:
		if p.Short {
			return Decision{Class: Malformed, Bucket: -1, Division: ByAddress}
		}
		if i, ok := d.Replies[ReplyPort{p.Proto, p.SrcPort}]; ok {
			return d.decideRealServerReply(i, class, netip.AddrPortFrom(p.Dst, p.DstPort), netip.AddrPortFrom(p.Src, p.SrcPort))
		}
	case protoICMP, protoICMPv6:
		// An ICMP error from a real server quotes a packet that a client sent.
		q := &p.Quote
		if i, ok := d.Replies[ReplyPort{q.Proto, q.DstPort}]; ok && q.Readable {
			decision := d.decideRealServerReply(i, Open, netip.AddrPortFrom(q.Src, q.SrcPort), netip.AddrPortFrom(q.Dst, q.DstPort))
			decision.Quoted = true
			return decision
		}
	}
	return Decision{Class: class, Bucket: d.addrBucketWithoutUnmapping(p.Dst), Division: ByAddress}
}

func (d *Divider) decideRealServerReply(division int, class Class, client, server netip.AddrPort) Decision {
	return Decision{Class: class, Bucket: d.bucketWithoutUnmapping(d.Divisions[division], client, server), Division: division}
}

// shape returns the part of Divider.Shape that describes the real servers' side.
func (in *Inside) shape() string {
	if in == nil {
		return ""
	}
	var b strings.Builder
	networks := slices.Clone(in.Networks)
	slices.SortFunc(networks, comparePrefixes)
	fmt.Fprintf(&b, "; inside %v", networks)
	for _, r := range in.Replies {
		fmt.Fprintf(&b, "; %d %d %v", r.Proto, r.Port, r.Division)
	}
	return b.String()
}
