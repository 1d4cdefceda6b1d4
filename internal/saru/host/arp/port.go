package arp

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nl"
	"saru/internal/kernel/rawsys"
	"saru/internal/kernel/sock"
)

// These are offsets in an ARP frame on Ethernet (RFC 826).
const (
	frameSourceOffset  = 6
	arpOpOffset        = 20
	arpSenderMACOffset = 22
	arpSenderIPOffset  = 28
	arpFrameLen        = 42
)

// These describe neighbour discovery messages (RFC 4861 sections 4.3 and 4.4).
const (
	ndHopLimit      = 255
	ndFlagsOffset   = 4
	ndTargetOffset  = 8
	ndOptionsOffset = 24
	// ndMessageLen is the length of a message with one option, which holds a MAC.
	ndMessageLen = 32

	ndFlagRouter      = 0x80
	ndFlagSolicited   = 0x40
	ndFlagOverride    = 0x20
	ndOptionTargetMAC = 2
)

var (
	broadcastMAC = [6]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}
	allNodesMAC  = [6]byte{0x33, 0x33, 0, 0, 0, 1}
)

// A Config says what a share knows about a LAN. The engine's calls use none of its functions.
type Config struct {
	Device string
	// FindHosts returns the hosts that the share knows, and the directors, which are never asked.
	FindHosts func() (byRole map[Role][]netip.Addr, directors []netip.Addr)
	// IsVirtual reports whether an address is a virtual one.
	IsVirtual func(netip.Addr) bool
	// OnStandInChanged names the stand-in to the peers. A standby may learn of such a host in no other way.
	OnStandInChanged func(StandIn)
	// NeedsRouter turns the link check off unless a default router is on the interface.
	NeedsRouter bool
	// TrustsNeighbours lets any neighbour's answer count for the link check of all shares on the interface.
	TrustsNeighbours bool
	// AsksNeighbours makes a failed link check ask neighbours too, although their answers do not count.
	AsksNeighbours bool
}

// A Port is one share's access to the agent of an interface. Every Port receives every reply, so no
// engine depends on another's turn. The hosts' answers are recorded by the engine's calls of ReadReply.
type Port struct {
	agent   *agent
	config  Config
	ifindex int
	ownMAC  atomicMAC
	// ndFD is -1 on a kernel without IPv6.
	arpFD, ndFD int
	listNeeded  chan struct{}
	findings    []host

	// heldAt is when a link check was put off, or 0. Only the engine uses it and lastReplyAt.
	heldAt      time.Duration
	lastReplyAt time.Duration
}

// Open returns a Port that finds no hosts until Run is called.
func (all *Agents) Open(c Config) (*Port, error) {
	ifi, err := nl.InterfaceByName(c.Device)
	if err != nil {
		return nil, fmt.Errorf("ARP on %s: %w", c.Device, err)
	}
	if len(ifi.HardwareAddr) != 6 {
		return nil, fmt.Errorf("ARP on %s: not an Ethernet interface", c.Device)
	}
	p := &Port{
		agent: all.agentOf(c.Device), config: c, ifindex: ifi.Index,
		ndFD: -1, listNeeded: make(chan struct{}, 1),
	}
	if err := errors.Join(p.openARP(), p.openND()); err != nil {
		return nil, fmt.Errorf("ARP on %s: %w", c.Device, errors.Join(err, p.Close()))
	}
	p.FollowOwnMAC()
	p.agent.mu.Lock()
	defer p.agent.mu.Unlock()
	p.agent.ports = append(p.agent.ports, p)
	return p, nil
}

// FollowOwnMAC makes the Port send from the interface's present MAC, which it returns.
func (p *Port) FollowOwnMAC() [6]byte {
	if mac, ok := sock.ReadOwnMAC(p.arpFD); ok {
		p.ownMAC.set(mac)
	}
	return p.ownMAC.get()
}

// openARP opens a socket for the replies to this host, so that a busy LAN does not wake the engine.
func (p *Port) openARP() (err error) {
	program := append(sock.DropOtherVLANs(p.ifindex),
		bpf.LoadExtension{Num: bpf.ExtType},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.PACKET_HOST, SkipTrue: 3},
		bpf.LoadAbsolute{Off: arpOpOffset, Size: 2},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: sock.ARPReply, SkipTrue: 1},
		bpf.RetConstant{Val: arpFrameLen},
		bpf.RetConstant{Val: 0},
	)
	p.arpFD, err = sock.PacketSocket{Ifindex: p.ifindex, EtherType: unix.ETH_P_ARP, Filter: program}.Open()
	return err
}

// openND opens an ICMPv6 socket, for which the kernel chooses the source and checks the checksums.
func (p *Port) openND() error {
	fd, err := unix.Socket(unix.AF_INET6, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.IPPROTO_ICMPV6)
	if errors.Is(err, unix.EAFNOSUPPORT) {
		return nil
	}
	if err != nil {
		return err
	}
	p.ndFD = fd
	return errors.Join(
		sock.AttachFilter(fd,
			bpf.LoadAbsolute{Off: 0, Size: 1},
			bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: sock.NeighbourAdvertisement, SkipTrue: 3},
			bpf.LoadAbsolute{Off: ndFlagsOffset, Size: 1},
			bpf.JumpIf{Cond: bpf.JumpBitsNotSet, Val: ndFlagSolicited, SkipTrue: 1},
			bpf.RetConstant{Val: ndMessageLen},
			bpf.RetConstant{Val: 0}),
		unix.BindToDevice(fd, p.config.Device),
		unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_MULTICAST_HOPS, ndHopLimit),
		unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_MULTICAST_LOOP, 0))
}

// maySend reports whether a frame about addr may be sent now, and counts it. Only ARP is limited.
func (p *Port) maySend(addr netip.Addr, urgency priority) bool {
	return addr.Is6() || p.agent.budget.take(p.agent.now(), urgency)
}

// askHost asks a host for its MAC, and reports whether the budget has allowed that.
func (p *Port) askHost(h *host, urgency priority) bool {
	if !p.maySend(h.addr, urgency) {
		return false
	}
	destination := h.mac()
	// A host that has not answered may have a new MAC, as after a failover of the router.
	if destination == [6]byte{} || h.isAwaited.Load() {
		destination = broadcastMAC
	}
	h.noteRequest(p.agent.now())
	p.sendRequest(p.agent.list.Load().chooseSource(h.addr), h.addr, destination)
	return true
}

// sendRequest asks for the MAC of target. source and destination are for IPv4. A request that cannot
// be sent is lost, as on the network.
func (p *Port) sendRequest(source, target netip.Addr, destination [6]byte) {
	own := p.ownMAC.get()
	if target.Is4() {
		var buf [arpFrameLen]byte
		request := sock.ARP{Op: sock.ARPRequest, SenderMAC: own, SenderIP: source, TargetIP: target}
		_ = rawsys.Send(p.arpFD, request.AppendFrame(buf[:0], destination, own))
		return
	}
	// A solicitation to the host's group comes from the link-local address, and so never from a
	// virtual one. Its answer always names the host's MAC.
	request := sock.ND{Type: sock.NeighbourSolicitation, Target: target, MAC: own}
	group := &unix.SockaddrInet6{Addr: sock.SolicitedNodeGroup(target).As16(), ZoneId: uint32(p.ifindex)}
	_ = unix.Sendto(p.ndFD, request.Append(nil), 0, group)
}

// A reply says that addr is at mac. Its addr is invalid if the message was malformed.
type reply struct {
	addr netip.Addr
	// source differs from mac if a director or a router answers for a virtual address.
	mac, source [6]byte
}

// receive returns the next reply, or false if there is none.
func (p *Port) receive() (reply, bool) {
	var buf [arpFrameLen]byte
	if n, err := rawsys.Read(p.arpFD, buf[:]); err == nil {
		return parseARPReply(buf[:n]), true
	}
	if n, err := rawsys.Read(p.ndFD, buf[:]); err == nil {
		return parseAdvertisement(buf[:n]), true
	}
	return reply{}, false
}

func parseARPReply(frame []byte) reply {
	if len(frame) < arpFrameLen {
		return reply{}
	}
	addr := netip.AddrFrom4([4]byte(frame[arpSenderIPOffset:]))
	return reply{addr: addr, mac: [6]byte(frame[arpSenderMACOffset:]), source: [6]byte(frame[frameSourceOffset:])}
}

func parseAdvertisement(message []byte) reply {
	if len(message) < ndMessageLen || message[ndOptionsOffset] != ndOptionTargetMAC {
		return reply{}
	}
	mac := [6]byte(message[ndOptionsOffset+2:])
	return reply{addr: netip.AddrFrom16([16]byte(message[ndTargetOffset:])), mac: mac, source: mac}
}

// FDs returns the descriptors that are readable when ReadReply has work.
func (p *Port) FDs() []int {
	return slices.DeleteFunc([]int{p.arpFD, p.ndFD}, func(fd int) bool { return fd < 0 })
}

// Close closes the sockets. Call it after the share's tasks have stopped.
func (p *Port) Close() (err error) {
	for _, fd := range p.FDs() {
		err = errors.Join(err, unix.Close(fd))
	}
	p.agent.mu.Lock()
	defer p.agent.mu.Unlock()
	p.agent.ports = slices.DeleteFunc(p.agent.ports, func(other *Port) bool { return other == p })
	return err
}
