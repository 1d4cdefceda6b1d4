package transport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"saru/internal/config"
	"saru/internal/kernel/rawsys"
	"saru/internal/kernel/sock"
	"saru/internal/seal"
)

const (
	// heartbeatEtherType is "local experimental 1" of IEEE Std 802.
	heartbeatEtherType = 0x88b5
	// EthernetHeaderSize is the size of an Ethernet header.
	EthernetHeaderSize = 14
	// HeartbeatKeyPurpose is the label from which package seal derives the key that encrypts
	// heartbeats.
	HeartbeatKeyPurpose = "heartbeat"
)

// A Path is one of the sockets on which heartbeats travel: UDP unicast, UDP multicast or raw
// Ethernet frames. Its methods never block.
type Path struct {
	Name   string
	FD     int
	Sealer *seal.Sealer
	// EthernetHeader is the Ethernet header of a path of frames. It is nil for UDP.
	EthernetHeader []byte
	// linkAddr is the destination of Send on a path of frames.
	linkAddr unix.RawSockaddrLinklayer
	// groupAddr is the cluster's multicast group, if IsMulticast is set.
	groupAddr unix.SockaddrInet4
	// IsMulticast is set if Send always sends to groupAddr.
	IsMulticast bool
	sendBuf     []byte
	// unicastAddr is the destination of the last SendFrame.
	unicastAddr unix.RawSockaddrLinklayer

	// ignoredSenders lists the senders whose frames the socket filter drops: see IgnoreSender.
	ignoredSenders []seal.BootID

	MessagesSent, SendFailures, MessagesReceived, MessagesRefused uint64
}

// OpenUDP binds the port for heartbeats, which is the port after that of bind, the gossip's
// address.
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
	return &Path{Name: "udp", FD: fd, Sealer: seal.NewSealer(keys, HeartbeatKeyPurpose)}, nil
}

// MulticastGroupOf returns the multicast group of a cluster's heartbeats, in the IPv4 local
// scope (RFC 2365, section 6.1). Clusters on one LAN mostly get different groups, and so do
// not disturb each other.
func MulticastGroupOf(cluster uint32) netip.Addr {
	low := binary.BigEndian.AppendUint16(nil, uint16(cluster))
	return netip.AddrFrom4([4]byte{239, 255, low[0], low[1]})
}

// OpenMulticast opens the multicast path to the group, on the interface that has the address bind.
func OpenMulticast(bind netip.AddrPort, group netip.Addr, keys *seal.Keyring) (*Path, error) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("heartbeat group: %w", err)
	}
	p := &Path{Name: "group", FD: fd, Sealer: seal.NewSealer(keys, HeartbeatKeyPurpose), groupAddr: unix.SockaddrInet4{Port: int(bind.Port()) + 1, Addr: group.As4()}, IsMulticast: true}
	err = errors.Join(
		// Several nodes on one host bind the same group and port.
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1),
		unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_MULTICAST_TTL, 1),
		unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_MULTICAST_LOOP, 0),
		unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_MULTICAST_ALL, 0),
		p.joinGroup(bind.Addr()),
		unix.Bind(fd, &p.groupAddr))
	if err != nil {
		unix.Close(fd)
		return nil, fmt.Errorf("heartbeat group %v on the interface of %v: %w", group, bind.Addr(), err)
	}
	return p, nil
}

// BroadcastMAC is where frames go in mode forward, which has no shared MAC.
var BroadcastMAC = net.HardwareAddr{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}

// OpenHeartbeatFramePath opens the path of heartbeat frames to mac, which is the shared MAC or
// BroadcastMAC.
func OpenHeartbeatFramePath(ifi *net.Interface, mac net.HardwareAddr, keys *seal.Keyring) (*Path, error) {
	return OpenFramePath(heartbeatEtherType, ifi, mac, seal.NewSealer(keys, HeartbeatKeyPurpose))
}

// OpenFramePath is like OpenHeartbeatFramePath, for any Ethernet type and sealer.
func OpenFramePath(etherType uint16, ifi *net.Interface, mac net.HardwareAddr, sealer *seal.Sealer) (*Path, error) {
	socket := sock.PacketSocket{Ifindex: ifi.Index, EtherType: etherType, Filter: frameFilter(ifi.Index, mac, nil), IgnoresOutgoing: true}
	if mac[0]&1 == 0 {
		socket.ExtraMAC = mac
	}
	fd, err := socket.Open()
	if err != nil {
		return nil, fmt.Errorf("heartbeat frames on %s: %w", ifi.Name, err)
	}
	var address [8]byte
	copy(address[:], mac)
	frame := append([]byte(nil), mac...)
	frame = append(frame, ifi.HardwareAddr...)
	frame = binary.BigEndian.AppendUint16(frame, etherType)
	p := &Path{Name: "frame", FD: fd, Sealer: sealer, EthernetHeader: frame}
	p.linkAddr = unix.RawSockaddrLinklayer{Family: unix.AF_PACKET, Protocol: sock.NetworkOrder(etherType), Ifindex: int32(ifi.Index), Halen: 6, Addr: address}
	p.unicastAddr = p.linkAddr
	return p, nil
}

// FollowOwnMAC makes a path of frames send from the interface's present MAC.
func (p *Path) FollowOwnMAC() {
	if mac, ok := sock.ReadOwnMAC(p.FD); ok {
		copy(p.EthernetHeader[6:12], mac[:])
	}
}

// IsUnicast reports whether this is the UDP path, which sends a datagram to each address.
func (p *Path) IsUnicast() bool { return p.EthernetHeader == nil && !p.IsMulticast }

// SendFrame seals plain and sends it in a frame to one MAC.
func (p *Path) SendFrame(plain []byte, mac [6]byte) {
	p.sendBuf, _ = p.Sealer.Seal(append(p.sendBuf[:0], p.EthernetHeader...), plain)
	p.sendToMAC(p.sendBuf, mac)
}

// SendBack sends a datagram that is already sealed to the source of received.
func (p *Path) SendBack(sealed []byte, received Datagram) {
	if p.EthernetHeader == nil {
		p.sendUDP(sealed, received.From.Addr().As4(), received.From.Port())
		return
	}
	p.sendToMAC(slices.Concat(p.EthernetHeader, sealed), received.FromMAC)
}

// SendUnsealed sends a whole Ethernet frame of any type. It is no message, and is not counted.
func (p *Path) SendUnsealed(frame []byte) {
	to := p.linkAddr
	to.Protocol = binary.NativeEndian.Uint16(frame[12:])
	// The network may lose the frame as well.
	_ = rawsys.SendTo(p.FD, frame, &to)
}

func (p *Path) sendToMAC(buf []byte, mac [6]byte) {
	copy(buf, mac[:])
	copy(p.unicastAddr.Addr[:], mac[:])
	p.countSend(rawsys.SendTo(p.FD, buf, &p.unicastAddr))
}

// Send seals plain and sends it. A UDP path sends to each address in to, a group path to its
// group, and a path of frames to its MAC. A path that cannot send now loses the message, as
// the network may.
func (p *Path) Send(plain []byte, to []netip.AddrPort) {
	if p.IsUnicast() && len(to) == 0 {
		return
	}
	buf, _ := p.Sealer.Seal(append(p.sendBuf[:0], p.EthernetHeader...), plain)
	p.sendBuf = buf
	if p.EthernetHeader != nil {
		p.countSend(rawsys.SendTo(p.FD, buf, &p.linkAddr))
		return
	}
	if p.IsMulticast {
		p.sendUDP(buf, p.groupAddr.Addr, uint16(p.groupAddr.Port))
		return
	}
	for _, a := range to {
		p.sendUDP(buf, a.Addr().As4(), a.Port())
	}
}

func (p *Path) sendUDP(b []byte, addr [4]byte, port uint16) {
	p.countSend(rawsys.SendTo(p.FD, b, &unix.RawSockaddrInet4{Family: unix.AF_INET, Port: sock.NetworkOrder(port), Addr: addr}))
}

func (p *Path) countSend(err error) {
	if err != nil {
		p.SendFailures++
	} else {
		p.MessagesSent++
	}
}

// Close closes the socket. It may be called on nil.
func (p *Path) Close() error {
	if p == nil {
		return nil
	}
	return unix.Close(p.FD)
}

// NonHeartbeatEtherType is the Ethernet type of frames that are not heartbeats: those of 'saru
// check', and probe reports. It is IEEE Std 802, local experimental 2.
const NonHeartbeatEtherType = 0x88b6

// joinGroup joins the path's group on the interface that has the address at, and sends through
// that interface.
func (p *Path) joinGroup(at netip.Addr) error {
	return errors.Join(
		unix.SetsockoptInet4Addr(p.FD, unix.IPPROTO_IP, unix.IP_MULTICAST_IF, at.As4()),
		unix.SetsockoptIPMreq(p.FD, unix.IPPROTO_IP, unix.IP_ADD_MEMBERSHIP, &unix.IPMreq{Multiaddr: p.groupAddr.Addr, Interface: at.As4()}))
}

// ErrInterfaceRecreated means that the sockets on an interface are useless. The share must
// restart.
var ErrInterfaceRecreated = errors.New("the interface was recreated")

// NeedsRestart reports whether a share that has ended with err starts again in the same process.
func NeedsRestart(err error) bool {
	return errors.Is(err, ErrInterfaceRecreated) || errors.Is(err, seal.ErrRestored)
}

// IgnoreSender makes the kernel drop the frames of a sender that belongs to another share.
// Every share receives frames to this director's own MAC, and broadcasts in mode
// forward. Only the decrypted frame shows its share.
func (p *Path) IgnoreSender(sender seal.BootID) {
	if slices.Contains(p.ignoredSenders, sender) {
		// The frame was already queued, or the kernel had no room for the filter.
		return
	}
	if len(p.ignoredSenders) == maxIgnoredSenders {
		p.ignoredSenders = slices.Delete(p.ignoredSenders, 0, 1)
	}
	p.ignoredSenders = append(p.ignoredSenders, sender)
	// Attach the filter without ignored senders first, to make room: the kernel counts the old
	// filter against net.core.optmem_max until it has accepted the new one. If it refuses the
	// full filter, the other shares' frames are merely decrypted in vain.
	_ = sock.AttachFilter(p.FD, frameFilter(int(p.linkAddr.Ifindex), p.EthernetHeader[:6], nil)...)
	_ = sock.AttachFilter(p.FD, frameFilter(int(p.linkAddr.Ifindex), p.EthernetHeader[:6], p.ignoredSenders)...)
}
