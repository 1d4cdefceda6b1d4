package prober

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/sock"
)

// A Request is one probe.
type Request struct {
	// DestinationMAC is the frame's destination.
	DestinationMAC [6]byte
	// From is an address of this host on the interface, with any port.
	From netip.AddrPort
	// To is the virtual service.
	To netip.AddrPort
	// IsSYN selects the kind of probe. If it is false, the probe is an ACK of no connection.
	IsSYN bool
	// PassesIPVS means that a SYN makes an entry in IPVS, which Send closes if the SYN is accepted.
	PassesIPVS bool
}

// A Reply is the result of a Request.
type Reply struct {
	// WasProbeSent means that the probe was sent.
	WasProbeSent bool
	// WasReceived means that a reply arrived in time.
	WasReceived bool
	// IsSYNACK means that the reply was a SYN-ACK rather than a reset.
	IsSYNACK bool
	// SourceMAC is the reply's source.
	SourceMAC [6]byte
	// TTL is the reply's TTL or hop limit, which is lower if a director forwarded the reply.
	TTL uint8
}

// Send sends probes from an interface in the calling thread's network namespace. It returns
// the replies in the same order, as soon as all have arrived or the time is up. All probes of
// one family must have the same source address.
//
// The replies come to this director's own address from a virtual address, which is also its
// own. The IP layer drops such packets, so Send reads them from a packet socket.
func Send(device string, requests []Request, timeout time.Duration) (replies []Reply, err error) {
	b := probeBatch{requests: requests, replies: make([]Reply, len(requests)), sentSegments: make([]segment, len(requests))}
	defer func() { err = errors.Join(err, b.close()) }()
	if err := b.open(device); err != nil {
		return nil, fmt.Errorf("send probes on %s: %w", device, err)
	}
	return b.run(timeout)
}

// run sends the probes of an open batch, awaits their replies, and aborts their connections.
func (a *probeBatch) run(timeout time.Duration) ([]Reply, error) {
	for i := range a.requests {
		a.sendProbe(i)
	}
	err := a.awaitReplies(time.Now().Add(timeout))
	for i := range a.requests {
		if a.requests[i].IsSYN && a.replies[i].WasProbeSent {
			a.sendReset(i)
		}
	}
	return a.replies, err
}

// A probeBatch is the state of one call of Send.
type probeBatch struct {
	requests     []Request
	replies      []Reply
	sentSegments []segment
	// fds has a socket for each address family in use.
	fds      []unix.PollFd
	ownMAC   [6]byte
	linkAddr unix.SockaddrLinklayer
	buf      [replyCaptureSize]byte
	// stack is nil if the probes are sent as frames.
	stack *ownStack
}

// replyCaptureSize covers the headers of a reply.
const replyCaptureSize = 160

func (a *probeBatch) open(device string) error {
	for _, is4 := range []bool{true, false} {
		for _, q := range a.requests {
			if q.From.Addr().Is4() != is4 {
				continue
			}
			if err := a.listen(device, q.From.Addr()); err != nil {
				return err
			}
			break
		}
	}
	return nil
}

// listen opens a socket for segments to one address.
func (a *probeBatch) listen(device string, to netip.Addr) error {
	if a.stack != nil {
		return a.listenOnAllInterfaces(to)
	}
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return err
	}
	a.fds = append(a.fds, unix.PollFd{Fd: int32(fd), Events: unix.POLLIN})
	ifr, err := unix.NewIfreq(device)
	if err != nil {
		return err
	}
	if err := unix.IoctlIfreq(fd, unix.SIOCGIFINDEX, ifr); err != nil {
		return err
	}
	a.linkAddr = unix.SockaddrLinklayer{Ifindex: int(ifr.Uint32()), Halen: 6}
	proto := uint16(etherTypeIPv6)
	if to.Is4() {
		proto = etherTypeIPv4
	}
	err = errors.Join(
		sock.AttachFilter(fd, append(sock.DropOtherVLANs(a.linkAddr.Ifindex), tcpFilterFor(to, ethernetHeaderSize)...)...),
		unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_IGNORE_OUTGOING, 1),
		unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: sock.NetworkOrder(proto), Ifindex: a.linkAddr.Ifindex}))
	if err != nil {
		return err
	}
	name, err := unix.Getsockname(fd)
	if at, ok := name.(*unix.SockaddrLinklayer); ok && at.Halen == 6 {
		a.ownMAC = [6]byte(at.Addr[:6])
		return nil
	}
	return errors.Join(err, errNotEthernet)
}

var errNotEthernet = errors.New("not an Ethernet interface")

// tcpFilterFor returns a socket filter that accepts TCP segments to one address. ipStart is the
// offset of the IP header.
func tcpFilterFor(to netip.Addr, ipStart uint32) []bpf.Instruction {
	proto, end := ipStart+9, ipStart+ipv4HeaderSize
	if to.Is6() {
		proto, end = ipStart+6, ipStart+ipv6HeaderSize
	}
	b := to.AsSlice()
	return []bpf.Instruction{
		bpf.LoadAbsolute{Off: proto, Size: 1},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.IPPROTO_TCP, SkipTrue: 3},
		bpf.LoadAbsolute{Off: end - 4, Size: 4}, // This loads the last word of the destination.
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: binary.BigEndian.Uint32(b[len(b)-4:]), SkipTrue: 1},
		bpf.RetConstant{Val: replyCaptureSize},
		bpf.RetConstant{Val: 0},
	}
}

func (a *probeBatch) sendProbe(i int) {
	var numbers [8]byte
	rand.Read(numbers[:])
	q := &a.requests[i]
	s := segment{srcMAC: a.ownMAC, dstMAC: q.DestinationMAC, src: q.From, dst: q.To, seq: binary.BigEndian.Uint32(numbers[:]), flags: flagSYN}
	if !q.IsSYN {
		s.flags, s.ack = flagACK, binary.BigEndian.Uint32(numbers[4:])
	}
	a.sentSegments[i] = s
	a.replies[i].WasProbeSent = a.writeSegment(&s) == nil
}

func (a *probeBatch) writeSegment(s *segment) error {
	copy(a.linkAddr.Addr[:], s.dstMAC[:])
	frame := s.appendFrame(make([]byte, 0, ethernetHeaderSize+ipv6HeaderSize+tcpHeaderSize))
	if a.stack != nil {
		return a.stack.send(s.dst.Addr(), frame[ethernetHeaderSize:])
	}
	return unix.Sendto(int(a.fds[0].Fd), frame, 0, &a.linkAddr)
}

// sendReset aborts the connection that a SYN opened. Even without a reply it may be half-open
// at the real server.
func (a *probeBatch) sendReset(i int) {
	s := a.sentSegments[i]
	s.seq++
	if a.requests[i].PassesIPVS && a.replies[i].IsSYNACK {
		// IPVS ignores a reset in state SYN_RECV, and would count an active connection for a minute.
		// After a FIN the reset closes the entry (tcp_states in ip_vs_proto_tcp.c). The real server
		// ignores a FIN without ACK. Other entries stay, as a client's would, so that
		// least-connection scheduling does not prefer a dead real server.
		s.flags = flagFIN
		_ = a.writeSegment(&s) // At worst the entry stays for that minute.
	}
	s.flags = flagRST
	// If this fails, the real server forgets the connection after a minute.
	_ = a.writeSegment(&s)
}

// awaitReplies reads replies until all have arrived or the time is up. Replies that are queued
// in the sockets still count, however late this process is.
func (a *probeBatch) awaitReplies(until time.Time) error {
	for {
		a.readQueuedReplies()
		left := time.Until(until)
		if left <= 0 || a.hasAllReplies() {
			return nil
		}
		if _, err := unix.Poll(a.fds, int(left.Milliseconds())+1); err != nil && !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}

func (a *probeBatch) readQueuedReplies() {
	for _, fd := range a.fds {
		// The limit keeps a flood from holding up the caller.
		for range 1024 {
			n, err := a.receive(int(fd.Fd))
			if errors.Is(err, unix.ENETDOWN) {
				// The kernel reports this error only once.
				continue
			}
			if err != nil {
				break
			}
			if s, ok := parseFrame(a.buf[:n]); ok {
				a.matchReply(&s)
			}
		}
	}
}

// receive reads one frame into a.buf.
func (a *probeBatch) receive(fd int) (n int, err error) {
	if a.stack != nil {
		return receiveAsFrame(fd, a.buf[:])
	}
	n, _, err = unix.Recvfrom(fd, a.buf[:], unix.MSG_DONTWAIT)
	return n, err
}

// matchReply matches a segment to its probe by the sequence numbers, which an off-path host
// does not know. The source may differ: under LVS-NAT a real server on the same LAN
// answers from its own address and port.
func (a *probeBatch) matchReply(s *segment) {
	for i := range a.sentSegments {
		q := &a.sentSegments[i]
		if s.dst != q.src || a.replies[i].WasReceived {
			continue
		}
		accepts := q.flags == flagSYN && s.flags&(flagSYN|flagACK) == flagSYN|flagACK && s.ack == q.seq+1
		resets := s.flags&flagRST != 0 && (q.flags == flagSYN && s.ack == q.seq+1 || q.flags == flagACK && s.seq == q.ack)
		if accepts || resets {
			a.replies[i] = Reply{WasProbeSent: true, WasReceived: true, IsSYNACK: accepts, SourceMAC: s.srcMAC, TTL: s.ttl}
			return
		}
	}
}

func (a *probeBatch) hasAllReplies() bool {
	for i := range a.replies {
		if a.replies[i].WasProbeSent && !a.replies[i].WasReceived {
			return false
		}
	}
	return true
}

func (a *probeBatch) close() error {
	var errs []error
	for _, fd := range a.fds {
		errs = append(errs, unix.Close(int(fd.Fd)))
	}
	return errors.Join(errs...)
}
