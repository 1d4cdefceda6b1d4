package drain

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/sock"
)

const (
	// captureSize covers the Ethernet header, the IP header and the type of an ICMPv6 message.
	captureSize = 55
	// maxFramesPerRead bounds the work of one Read. The socket's buffer holds about as many, and the kernel
	// drops the others.
	maxFramesPerRead = 256
	// maxFilteredVIPs keeps the filter within the memory that a socket may use (net.core.optmem_max).
	maxFilteredVIPs = 200

	// These are offsets in a frame.
	receiverOffset                           = 0
	senderOffset                             = 6
	etherTypeOffset                          = 12
	ipv4SourceOffset                         = 26
	ipv4DestinationOffset                    = 30
	ipv6SourceOffset                         = 22
	ipv6DestinationOffset                    = 38
	ipv6NextHeaderOffset                     = 20
	icmpv6TypeOffset                         = 54
	icmpv6RouterSolicitation, icmpv6Redirect = 133, 137
)

// An Arrival is a packet that a host has sent to a director's own MAC, for a virtual IP.
type Arrival struct {
	Sender      [6]byte
	Source, VIP netip.Addr
}

// Arrivals is a packet socket that sees such packets before any filter or forwarder takes them. It costs
// every packet of the interface some time, so it is open only while it is needed.
type Arrivals struct {
	fd   int
	vips []netip.Prefix
}

// OpenArrivals watches the packets of all senders but the ignored ones.
func OpenArrivals(device string, vips []netip.Prefix, ignored [][6]byte) (*Arrivals, error) {
	filter := requireOwnMAC()
	for _, mac := range ignored {
		filter = slices.Concat(filter, skipOneUnlessMAC(senderOffset, mac), []bpf.Instruction{bpf.RetConstant{}})
	}
	return openArrivals(device, vips, filter)
}

// OpenArrivalsFrom watches the packets of one sender.
func OpenArrivalsFrom(device string, vips []netip.Prefix, sender [6]byte) (*Arrivals, error) {
	return openArrivals(device, vips, slices.Concat(requireOwnMAC(), requireMAC(senderOffset, sender)))
}

// OpenArrivalsFor watches the packets for another director's MAC. A switch floods them once that
// director's port is down, but a network card may not pass them on.
func OpenArrivalsFor(device string, vips []netip.Prefix, director [6]byte) (*Arrivals, error) {
	return openArrivals(device, vips, requireMAC(receiverOffset, director))
}

func openArrivals(device string, vips []netip.Prefix, macFilter []bpf.Instruction) (*Arrivals, error) {
	link, err := sock.QueryInterface(device, unix.SIOCGIFINDEX)
	if err != nil {
		return nil, fmt.Errorf("watch the packets on %s: %w", device, err)
	}
	filter := slices.Concat(sock.DropTaggedFrames(), macFilter, acceptVIPs(vips))
	fd, err := sock.PacketSocket{Ifindex: int(link.Uint32()), EtherType: unix.ETH_P_ALL, Filter: filter, IgnoresOutgoing: true}.Open()
	if err != nil {
		return nil, fmt.Errorf("watch the packets on %s: %w", device, err)
	}
	return &Arrivals{fd, vips}, nil
}

func requireOwnMAC() []bpf.Instruction {
	return []bpf.Instruction{
		bpf.LoadExtension{Num: bpf.ExtType},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.PACKET_HOST, SkipTrue: 1},
		bpf.RetConstant{},
	}
}

func requireMAC(offset uint32, mac [6]byte) []bpf.Instruction {
	return append(skipOneUnlessMAC(offset, mac), bpf.Jump{Skip: 1}, bpf.RetConstant{})
}

// skipOneUnlessMAC skips the next instruction if the frame has another MAC at offset.
func skipOneUnlessMAC(offset uint32, mac [6]byte) []bpf.Instruction {
	return []bpf.Instruction{
		bpf.LoadAbsolute{Off: offset, Size: 4},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: binary.BigEndian.Uint32(mac[:]), SkipTrue: 3},
		bpf.LoadAbsolute{Off: offset + 4, Size: 2},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: uint32(binary.BigEndian.Uint16(mac[4:])), SkipTrue: 1},
	}
}

// acceptVIPs keeps the director's own traffic from filling the socket. It compares only the last word of the
// destination, and parseFrame does the rest.
func acceptVIPs(vips []netip.Prefix) []bpf.Instruction {
	accept := bpf.RetConstant{Val: captureSize}
	if len(vips) > maxFilteredVIPs {
		return []bpf.Instruction{accept}
	}
	filter := []bpf.Instruction{
		bpf.LoadAbsolute{Off: etherTypeOffset, Size: 2},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.ETH_P_IPV6, SkipTrue: 2},
		bpf.LoadAbsolute{Off: ipv4DestinationOffset, Size: 4},
		bpf.Jump{Skip: 1},
		bpf.LoadAbsolute{Off: ipv6DestinationOffset + 12, Size: 4},
		bpf.TAX{},
	}
	for _, vip := range vips {
		addr := vip.Addr().As16()
		mask := ^uint32(0) << (vip.Addr().BitLen() - vip.Bits())
		filter = append(filter,
			bpf.TXA{}, bpf.ALUOpConstant{Op: bpf.ALUOpAnd, Val: mask},
			bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: binary.BigEndian.Uint32(addr[12:]) & mask, SkipTrue: 1}, accept)
	}
	return append(filter, bpf.RetConstant{})
}

// Read returns the packets that have arrived since the last call, or the first of them. It never blocks.
func (a *Arrivals) Read() (all []Arrival, _ error) {
	var frame [captureSize]byte
	for range maxFramesPerRead {
		clear(frame[:])
		_, _, err := unix.Recvfrom(a.fd, frame[:], unix.MSG_DONTWAIT)
		switch {
		case errors.Is(err, unix.EAGAIN):
			return all, nil
		case errors.Is(err, unix.ENETDOWN):
			// The kernel reports this error only once.
			continue
		case err != nil:
			return all, fmt.Errorf("read the clients' packets: %w", err)
		}
		p, ok := parseFrame(&frame)
		if ok && slices.ContainsFunc(a.vips, func(v netip.Prefix) bool { return v.Contains(p.VIP) }) {
			all = append(all, p)
		}
	}
	return all, nil
}

// parseFrame refuses neighbour discovery, which IPv6 sends to the virtual IP itself.
func parseFrame(frame *[captureSize]byte) (p Arrival, ok bool) {
	p.Sender = [6]byte(frame[senderOffset:])
	switch binary.BigEndian.Uint16(frame[etherTypeOffset:]) {
	case unix.ETH_P_IP:
		p.Source = netip.AddrFrom4([4]byte(frame[ipv4SourceOffset:]))
		p.VIP = netip.AddrFrom4([4]byte(frame[ipv4DestinationOffset:]))
		return p, true
	case unix.ETH_P_IPV6:
		p.Source = netip.AddrFrom16([16]byte(frame[ipv6SourceOffset:]))
		p.VIP = netip.AddrFrom16([16]byte(frame[ipv6DestinationOffset:]))
		kind := frame[icmpv6TypeOffset]
		isDiscovery := frame[ipv6NextHeaderOffset] == unix.IPPROTO_ICMPV6 && kind >= icmpv6RouterSolicitation && kind <= icmpv6Redirect
		return p, !isDiscovery
	}
	return p, false
}

// Close closes the socket. It may be called on nil.
func (a *Arrivals) Close() error {
	if a == nil {
		return nil
	}
	return unix.Close(a.fd)
}
