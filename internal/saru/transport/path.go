package transport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"

	"saru/internal/config"
	"saru/internal/rawsys"
	"saru/internal/seal"
	"saru/internal/sock"
)

const (
	// etherType of heartbeats: IEEE Std 802, local experimental 1.
	etherType   = 0x88b5
	HeaderSize  = 14          // of an Ethernet frame
	MaxDatagram = 2048        // size of a buffer for Receive
	Purpose     = "heartbeat" // selects the key: see package seal
	DrainLimit  = 1024        // datagrams per path and turn: a flood must not stop the ticks
)

// A Path is one socket for heartbeats. Its methods never block.
type Path struct {
	Name   string
	FD     int
	Sealer *seal.Sealer
	Header []byte // Ethernet header, nil for UDP
	link   unix.RawSockaddrLinklayer
	to     unix.SockaddrInet4 // with Group
	Group  bool               // to is the cluster's multicast group, and all that is sent goes there
	buf    []byte
	one    unix.RawSockaddrLinklayer // of a frame to one MAC, as link is

	siblings []seal.BootID // whose frames do not come (see Ignore)

	Sent, Unsent, Received, Refused uint64
}

// OpenUDP binds the heartbeats' port, the one after the gossip's.
func OpenUDP(bind netip.AddrPort, keys *seal.Keyring) (*Path, error) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("heartbeat socket: %w", err)
	}
	at := netip.AddrPortFrom(bind.Addr(), bind.Port()+1)
	if err := unix.Bind(fd, &unix.SockaddrInet4{Port: int(at.Port()), Addr: at.Addr().As4()}); err != nil {
		unix.Close(fd)
		return nil, config.ListenErrorf(err, "cluster.bind = %q: heartbeats take the next port, %v: %w; free it or choose another port", bind, at, err)
	}
	return &Path{Name: "udp", FD: fd, Sealer: seal.NewSealer(keys, Purpose)}, nil
}

// GroupOf returns the multicast group of a cluster's heartbeats, of those of the
// IPv4 local scope (RFC 2365, section 6.1). Clusters on one LAN mostly have
// different ones, and so do not disturb each other.
func GroupOf(cluster uint32) netip.Addr {
	low := binary.BigEndian.AppendUint16(nil, uint16(cluster))
	return netip.AddrFrom4([4]byte{239, 255, low[0], low[1]})
}

// OpenGroup opens the path of multicast to the group, on the interface that has
// the address bind.
func OpenGroup(bind netip.AddrPort, group netip.Addr, keys *seal.Keyring) (*Path, error) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("heartbeat group: %w", err)
	}
	p := &Path{Name: "group", FD: fd, Sealer: seal.NewSealer(keys, Purpose), to: unix.SockaddrInet4{Port: int(bind.Port()) + 1, Addr: group.As4()}, Group: true}
	err = errors.Join(
		// Nodes of one host have the same.
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1),
		unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_MULTICAST_TTL, 1),
		unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_MULTICAST_LOOP, 0),
		unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_MULTICAST_ALL, 0),
		p.join(bind.Addr()),
		unix.Bind(fd, &p.to))
	if err != nil {
		unix.Close(fd)
		return nil, fmt.Errorf("heartbeat group %v on the interface of %v: %w", group, bind.Addr(), err)
	}
	return p, nil
}

// Broadcast is where frames go in mode forward, which has no shared MAC.
var Broadcast = net.HardwareAddr{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}

// OpenFrames opens the path of frames to the shared MAC, or to all.
func OpenFrames(ifi *net.Interface, mac net.HardwareAddr, keys *seal.Keyring) (*Path, error) {
	return OpenFramesOf(etherType, ifi, mac, seal.NewSealer(keys, Purpose))
}

// OpenFramesOf opens a path of frames of some type.
func OpenFramesOf(etherType uint16, ifi *net.Interface, mac net.HardwareAddr, sealer *seal.Sealer) (*Path, error) {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("heartbeat frames on %s: %w", ifi.Name, err)
	}
	var address [8]byte
	copy(address[:], mac)
	err = errors.Join(
		onlyTo(fd, ifi.Index, mac, nil),
		unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_IGNORE_OUTGOING, 1),
		unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: sock.NetworkOrder(etherType), Ifindex: ifi.Index}))
	if mac[0]&1 == 0 {
		err = errors.Join(err, unix.SetsockoptPacketMreq(fd, unix.SOL_PACKET, unix.PACKET_ADD_MEMBERSHIP, &unix.PacketMreq{
			Ifindex: int32(ifi.Index), Type: unix.PACKET_MR_UNICAST, Alen: 6, Address: address,
		}))
	}
	if err != nil {
		unix.Close(fd)
		return nil, fmt.Errorf("heartbeat frames on %s: %w", ifi.Name, err)
	}
	frame := append([]byte(nil), mac...)
	frame = append(frame, ifi.HardwareAddr...)
	frame = binary.BigEndian.AppendUint16(frame, etherType)
	p := &Path{Name: "frame", FD: fd, Sealer: sealer, Header: frame}
	p.link = unix.RawSockaddrLinklayer{Family: unix.AF_PACKET, Protocol: sock.NetworkOrder(etherType), Ifindex: int32(ifi.Index), Halen: 6, Addr: address}
	p.one = p.link
	return p, nil
}

// SendFrame seals plain and sends it in a frame to one MAC.
func (p *Path) SendFrame(plain []byte, mac [6]byte) {
	buf, _ := p.Sealer.Seal(append(p.buf[:0], p.Header...), plain)
	p.buf = buf
	copy(buf, mac[:])
	copy(p.one.Addr[:], mac[:])
	p.count(rawsys.SendTo(p.FD, buf, &p.one))
}

// Send seals plain and sends it to all of to, to the group, or to the shared
// MAC. A path that cannot send now loses the message, as the network may.
func (p *Path) Send(plain []byte, to []netip.AddrPort) {
	buf, _ := p.Sealer.Seal(append(p.buf[:0], p.Header...), plain)
	p.buf = buf
	if p.Header != nil {
		p.count(rawsys.SendTo(p.FD, buf, &p.link))
		return
	}
	if p.Group {
		p.sendUDP(buf, p.to.Addr, uint16(p.to.Port))
		return
	}
	for _, a := range to {
		p.sendUDP(buf, a.Addr().As4(), a.Port())
	}
}

func (p *Path) sendUDP(b []byte, addr [4]byte, port uint16) {
	p.count(rawsys.SendTo(p.FD, b, &unix.RawSockaddrInet4{Family: unix.AF_INET, Port: sock.NetworkOrder(port), Addr: addr}))
}

func (p *Path) count(err error) {
	if err != nil {
		p.Unsent++
	} else {
		p.Sent++
	}
}

// Receive returns the next datagram and its sender, or nil when there is none.
func (p *Path) Receive(buf []byte) ([]byte, netip.AddrPort) {
	for range 8 {
		n, from, err := recvFrom(p.FD, buf)
		switch {
		case err == unix.EAGAIN:
			return nil, netip.AddrPort{}
		case err != 0:
			continue // an ICMP error, or the link went down: reported once
		case p.Header == nil:
			return buf[:n], from
		case n <= HeaderSize:
			p.Refused++
		default:
			return buf[HeaderSize:n], netip.AddrPort{}
		}
	}
	return nil, netip.AddrPort{}
}

// recvFrom is recvfrom(2) without waiting, for IPv4; unix.Recvfrom would
// allocate the address. Of other families it returns none. Package rawsys says why the
// call is raw.
func recvFrom(fd int, buf []byte) (n int, from netip.AddrPort, errno unix.Errno) {
	var sa unix.RawSockaddrAny
	size := uint32(unsafe.Sizeof(sa))
	r, _, errno := unix.RawSyscall6(unix.SYS_RECVFROM, uintptr(fd), uintptr(unsafe.Pointer(&buf[0])), uintptr(len(buf)),
		unix.MSG_DONTWAIT, uintptr(unsafe.Pointer(&sa)), uintptr(unsafe.Pointer(&size)))
	if errno != 0 {
		return 0, from, errno
	}
	if in := (*unix.RawSockaddrInet4)(unsafe.Pointer(&sa)); in.Family == unix.AF_INET {
		from = netip.AddrPortFrom(netip.AddrFrom4(in.Addr), sock.NetworkOrder(in.Port))
	}
	return int(r), from, 0
}

// Close closes the socket. It may be called on nil.
func (p *Path) Close() error {
	if p == nil {
		return nil
	}
	return unix.Close(p.FD)
}

// OtherType is the Ethernet type of frames that are not heartbeats: those of 'saru check',
// and probe reports. It is IEEE Std 802, local experimental 2.
const OtherType = 0x88b6

// join makes the path one of the group on the interface that has an address.
func (p *Path) join(at netip.Addr) error {
	return errors.Join(
		unix.SetsockoptInet4Addr(p.FD, unix.IPPROTO_IP, unix.IP_MULTICAST_IF, at.As4()),
		unix.SetsockoptIPMreq(p.FD, unix.IPPROTO_IP, unix.IP_ADD_MEMBERSHIP, &unix.IPMreq{Multiaddr: p.to.Addr, Interface: at.As4()}))
}

// ErrRecreated means that the sockets on an interface are useless. The share must
// restart.
var ErrRecreated = errors.New("the interface was recreated, or has a new MAC")

// Ignore makes the kernel drop the frames of a sender that belongs to another share.
// Every share receives frames to this director's own MAC, and broadcasts in mode
// forward. Only the decrypted frame shows its share.
func (p *Path) Ignore(sibling seal.BootID) {
	if slices.Contains(p.siblings, sibling) {
		return // it was under way, or the kernel has no room for more
	}
	if len(p.siblings) == maxSiblings {
		p.siblings = slices.Delete(p.siblings, 0, 1)
	}
	p.siblings = append(p.siblings, sibling)
	// The short program makes room for the long one: the kernel counts the old one
	// until it has taken the new one (net.core.optmem_max). If it does not take it,
	// frames are opened in vain.
	_ = onlyTo(p.FD, int(p.link.Ifindex), p.Header[:6], nil)
	_ = onlyTo(p.FD, int(p.link.Ifindex), p.Header[:6], p.siblings)
}
