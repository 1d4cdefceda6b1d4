package lan

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nl"
	"saru/internal/kernel/sock"
)

// maxSightingsPerSocket bounds the frames that one call of Survey.Read takes from a socket.
const maxSightingsPerSocket = 256

// A Survey finds out which hosts an interface hears. It sees ARP, neighbour discovery, and the
// packets for the virtual addresses before any filter but XDP. It changes nothing in the kernel.
// Every packet on the interface costs a little more while it is open.
type Survey struct {
	vips   []netip.Prefix
	ownMAC [6]byte
	// ownIPv4 and ownIPv6 are the sources of requests. They are invalid if the interface has no
	// address of that family.
	ownIPv4, ownIPv6 netip.Addr

	arpSocket, ndSocket, vipSocket *os.File
}

// A Sighting is a frame from another host.
type Sighting struct {
	// MAC is the frame's source.
	MAC [6]byte
	// Addr is the address that the host gave in an ARP or neighbour message, or is invalid.
	Addr netip.Addr
	// IsForVIP is set if the host sent a packet to a virtual address, or asked for one in order
	// to.
	IsForVIP bool
}

// OpenSurvey starts to listen on device.
func OpenSurvey(device string, vips []netip.Prefix) (_ *Survey, err error) {
	s := &Survey{vips: vips}
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("lan: listen on %s: %w", device, err), s.Close())
		}
	}()
	ifi, err := nl.InterfaceByName(device)
	if err != nil {
		return nil, err
	}
	if len(ifi.HardwareAddr) != 6 {
		return nil, errors.New("not an Ethernet interface")
	}
	s.ownMAC = [6]byte(ifi.HardwareAddr)
	if err := s.findOwnAddrs(ifi.Index); err != nil {
		return nil, err
	}
	if s.arpSocket, err = openARPSocket(ifi, s.ownMAC); err != nil {
		return nil, err
	}
	if s.ndSocket, err = openNDSocket(ifi); err != nil {
		return nil, err
	}
	if s.vipSocket, err = openVIPSocket(ifi, vips); err != nil {
		return nil, err
	}
	return s, nil
}

func (s *Survey) findOwnAddrs(index int) error {
	c, err := nl.Dial()
	if err != nil {
		return err
	}
	defer c.Close()
	all, err := c.Addrs(index)
	for _, p := range slices.Backward(all) {
		switch a := p.Addr(); {
		case s.isVIP(a):
		case a.Is4():
			s.ownIPv4 = a
		default:
			s.ownIPv6 = a
		}
	}
	return err
}

func (s *Survey) isVIP(a netip.Addr) bool {
	return slices.ContainsFunc(s.vips, func(v netip.Prefix) bool { return v.Contains(a) })
}

// These are the offsets of a packet's destination address in a frame.
const ipv4DstOffset, ipv6DstOffset = 30, 38

// openVIPSocket opens a socket for the incoming packets to the virtual addresses. Only a socket
// for all protocols gets them before traffic control and nftables do.
func openVIPSocket(ifi *net.Interface, vips []netip.Prefix) (*os.File, error) {
	ipv4 := addressFilter(vips, true, ipv4DstOffset)
	program := slices.Concat(sock.DropTaggedFrames(), []bpf.Instruction{
		bpf.LoadAbsolute{Off: 12, Size: 2},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.ETH_P_IP, SkipTrue: 3},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.ETH_P_IPV6, SkipTrue: 1},
		bpf.RetConstant{Val: 0},
		bpf.Jump{Skip: uint32(len(ipv4))},
	}, ipv4, addressFilter(vips, false, ipv6DstOffset))
	return sock.PacketSocket{Ifindex: ifi.Index, EtherType: unix.ETH_P_ALL, Filter: program, IgnoresOutgoing: true}.OpenFile("packets " + ifi.Name)
}

// Ask asks a host for its MAC. A request that cannot be sent is lost, as on the network.
func (s *Survey) Ask(host netip.Addr) {
	switch {
	case host.Is4() && s.ownIPv4.IsValid():
		s.sendARPRequest(s.ownIPv4, host)
	case host.Is6() && s.ownIPv6.IsValid():
		group := sock.SolicitedNodeGroup(host)
		q := ndPacket{icmpType: neighbourSolicitation, src: s.ownIPv6, dst: group, target: host, mac: s.ownMAC}
		_, _ = s.ndSocket.Write(q.appendFrame(nil, multicastMAC(group), s.ownMAC))
	default:
		_ = (&conflictProber{ownMAC: s.ownMAC}).sendRequest(host, s.arpSocket, s.ndSocket)
	}
}

// ShowPresence broadcasts an ARP request that needs no answer, for other hosts' Surveys to see.
func (s *Survey) ShowPresence() {
	own := s.ownIPv4
	if !own.IsValid() {
		own = netip.IPv4Unspecified()
	}
	s.sendARPRequest(own, own)
}

func (s *Survey) sendARPRequest(from, to netip.Addr) {
	q := arpPacket{op: arpOpRequest, senderMAC: s.ownMAC, senderIP: from, targetIP: to}
	_, _ = s.arpSocket.Write(q.appendFrame(nil, broadcastMAC, s.ownMAC))
}

// Read calls see for the frames that have arrived. It never blocks.
func (s *Survey) Read(see func(Sighting)) {
	buf := make([]byte, 256)
	for _, socket := range []*os.File{s.arpSocket, s.ndSocket, s.vipSocket} {
		raw, err := socket.SyscallConn()
		if err != nil {
			continue // The Survey is closed.
		}
		_ = raw.Control(func(fd uintptr) {
			for range maxSightingsPerSocket {
				n, err := unix.Read(int(fd), buf)
				if err != nil {
					return
				}
				if seen, ok := s.parseSighting(buf[:n]); ok {
					see(seen)
				}
			}
		})
	}
}

// parseSighting interprets a frame. ok is false if the frame shows no other host.
func (s *Survey) parseSighting(frame []byte) (seen Sighting, ok bool) {
	if len(frame) < ipv4DstOffset+4 {
		return seen, false
	}
	seen.MAC = [6]byte(frame[6:])
	if p, err := parseARP(frame); err == nil {
		seen.Addr, seen.IsForVIP = p.senderIP, p.op == arpOpRequest && s.isVIP(p.targetIP)
	} else if p, err := parseND(frame); err == nil && p.icmpType == neighbourSolicitation {
		seen.Addr, seen.IsForVIP = p.src, s.isVIP(p.target)
	} else if err == nil {
		seen.Addr = p.target
	} else if string(frame[12:14]) == "\x08\x00" {
		seen.IsForVIP = s.isVIP(netip.AddrFrom4([4]byte(frame[ipv4DstOffset:])))
	} else if string(frame[12:14]) == "\x86\xdd" && len(frame) >= ipv6DstOffset+16 {
		seen.IsForVIP = s.isVIP(netip.AddrFrom16([16]byte(frame[ipv6DstOffset:])))
	}
	// A host that checks for a conflict, or announces a virtual address, is no client.
	if seen.Addr.IsUnspecified() || s.isVIP(seen.Addr) {
		seen.Addr, seen.IsForVIP = netip.Addr{}, false
	}
	return seen, seen.MAC != s.ownMAC
}

// Close closes the sockets.
func (s *Survey) Close() (err error) {
	for _, socket := range []*os.File{s.arpSocket, s.ndSocket, s.vipSocket} {
		if socket != nil {
			err = errors.Join(err, socket.Close())
		}
	}
	return err
}
