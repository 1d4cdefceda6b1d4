package prober

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/sock"
	"saru/internal/saru/fitness/proberules"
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
	// Director names the probed director.
	Director string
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
// the replies in the same order, as soon as all have arrived or the time is up. A director that has sent a SYN-ACK
// gets proberules.MinReplyTimeout at most. All probes of one family must have the same source address.
//
// The replies come to this director's own address from a virtual address, which is also its
// own. The IP layer drops such packets, so Send reads them from a packet socket.
//
// BUG(neighbours): A standby that lacks the virtual address resets each reply itself, and so keeps a
// neighbour entry for that address.
func Send(device string, requests []Request, timeout time.Duration) (replies []Reply, err error) {
	b := probeBatch{requests: requests, replies: make([]Reply, len(requests)), sentSegments: make([]segment, len(requests))}
	defer func() { err = errors.Join(err, b.close()) }()
	if err := b.open(device); err != nil {
		return nil, fmt.Errorf("send probes on %s: %w", device, err)
	}
	return b.run(timeout)
}

// run sends the probes of an open batch, awaits their replies, and aborts their connections.
func (b *probeBatch) run(timeout time.Duration) ([]Reply, error) {
	for i := range b.requests {
		b.sendProbe(i)
	}
	err := b.awaitReplies(time.Now().Add(timeout))
	for i := range b.requests {
		if b.requests[i].IsSYN && b.replies[i].WasProbeSent {
			b.sendReset(i)
		}
	}
	return b.replies, err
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

func (b *probeBatch) open(device string) error {
	for _, is4 := range []bool{true, false} {
		for _, q := range b.requests {
			if q.From.Addr().Is4() != is4 {
				continue
			}
			if err := b.listen(device, q.From.Addr()); err != nil {
				return err
			}
			break
		}
	}
	return nil
}

// listen opens a socket for segments to one address.
func (b *probeBatch) listen(device string, to netip.Addr) error {
	if b.stack != nil {
		return b.listenOnAllInterfaces(to)
	}
	_, etherType := familyAndEtherTypeOf(to)
	return b.openPacketSocket(device, etherType, tcpFilterFor(to, ethernetHeaderSize))
}

// openPacketSocket opens a socket for the frames of the device's LAN that pass a filter.
func (b *probeBatch) openPacketSocket(device string, etherType uint16, filter []bpf.Instruction) error {
	link, err := sock.QueryInterface(device, unix.SIOCGIFINDEX)
	if err != nil {
		return err
	}
	ifindex := int(link.Uint32())
	b.linkAddr = unix.SockaddrLinklayer{Ifindex: ifindex, Halen: 6}
	filter = append(sock.DropOtherVLANs(ifindex), filter...)
	fd, err := sock.PacketSocket{Ifindex: ifindex, EtherType: etherType, Filter: filter, IgnoresOutgoing: true}.Open()
	if err != nil {
		return err
	}
	b.fds = append(b.fds, unix.PollFd{Fd: int32(fd), Events: unix.POLLIN})
	mac, ok := sock.ReadOwnMAC(fd)
	if !ok {
		return errNotEthernet
	}
	b.ownMAC = mac
	return nil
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

func (b *probeBatch) sendProbe(i int) {
	var numbers [8]byte
	rand.Read(numbers[:])
	q := &b.requests[i]
	s := segment{srcMAC: b.ownMAC, dstMAC: q.DestinationMAC, src: q.From, dst: q.To, seq: binary.BigEndian.Uint32(numbers[:]), flags: flagSYN}
	if !q.IsSYN {
		s.flags, s.ack = flagACK, binary.BigEndian.Uint32(numbers[4:])
	}
	b.sentSegments[i] = s
	b.replies[i].WasProbeSent = b.writeSegment(&s) == nil
}

func (b *probeBatch) writeSegment(s *segment) error {
	copy(b.linkAddr.Addr[:], s.dstMAC[:])
	frame := s.appendFrame(make([]byte, 0, ethernetHeaderSize+ipv6HeaderSize+tcpHeaderSize))
	if b.stack != nil {
		return b.stack.send(s.dst.Addr(), frame[ethernetHeaderSize:])
	}
	return unix.Sendto(int(b.fds[0].Fd), frame, 0, &b.linkAddr)
}

// sendReset aborts the connection that a SYN opened. Even without a reply it may be half-open
// at the real server.
func (b *probeBatch) sendReset(i int) {
	s := b.sentSegments[i]
	s.seq++
	if b.requests[i].PassesIPVS && b.replies[i].IsSYNACK {
		// IPVS ignores a reset in state SYN_RECV, and would count an active connection for a minute.
		// After a FIN the reset closes the entry (tcp_states in ip_vs_proto_tcp.c). The real server
		// ignores a FIN without ACK. Other entries stay, as a client's would, so that
		// least-connection scheduling does not prefer a dead real server.
		s.flags = flagFIN
		_ = b.writeSegment(&s) // At worst the entry stays for that minute.
	}
	s.flags = flagRST
	// If this fails, the real server forgets the connection after a minute.
	_ = b.writeSegment(&s)
}

// awaitReplies reads replies until all have arrived or the time is up. Replies that are queued
// in the sockets still count, however late this process is.
func (b *probeBatch) awaitReplies(until time.Time) error {
	for {
		b.readQueuedReplies()
		if soon := time.Now().Add(proberules.MinReplyTimeout); soon.Before(until) && !b.mayAwaitStalledDirector() {
			until = soon
		}
		left := time.Until(until)
		if left <= 0 || b.hasAllReplies() {
			return nil
		}
		if _, err := unix.Poll(b.fds, int(left.Milliseconds())+1); err != nil && !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}

// mayAwaitStalledDirector reports whether a reply is missing from a director that has accepted no
// connection. A long timeout is only for machines that stall, and for long queues.
func (b *probeBatch) mayAwaitStalledDirector() bool {
	var accepting []string
	for i, r := range b.replies {
		if r.IsSYNACK {
			accepting = append(accepting, b.requests[i].Director)
		}
	}
	for i, r := range b.replies {
		if r.WasProbeSent && !r.WasReceived && !slices.Contains(accepting, b.requests[i].Director) {
			return true
		}
	}
	return false
}

func (b *probeBatch) readQueuedReplies() {
	for _, fd := range b.fds {
		// The limit keeps a flood from holding up the caller.
		for range 1024 {
			n, err := b.receive(int(fd.Fd))
			if errors.Is(err, unix.ENETDOWN) {
				// The kernel reports this error only once.
				continue
			}
			if err != nil {
				break
			}
			if s, ok := parseFrame(b.buf[:n]); ok {
				b.matchReply(&s)
			}
		}
	}
}

// receive reads one frame into b.buf.
func (b *probeBatch) receive(fd int) (n int, err error) {
	if b.stack != nil {
		return receiveAsFrame(fd, b.buf[:])
	}
	n, _, err = unix.Recvfrom(fd, b.buf[:], unix.MSG_DONTWAIT)
	return n, err
}

// matchReply matches a segment to its probe by the sequence numbers, which an off-path host
// does not know. The source may differ: under LVS-NAT a real server on the same LAN
// answers from its own address and port.
func (b *probeBatch) matchReply(s *segment) {
	for i := range b.sentSegments {
		q := &b.sentSegments[i]
		if s.dst != q.src || b.replies[i].WasReceived {
			continue
		}
		answersSYN := q.flags == flagSYN && s.ack == q.seq+1
		answersACK := q.flags == flagACK && s.seq == q.ack
		accepts := answersSYN && s.flags&(flagSYN|flagACK) == flagSYN|flagACK
		resets := (answersSYN || answersACK) && s.flags&flagRST != 0
		if accepts || resets {
			b.replies[i] = Reply{WasProbeSent: true, WasReceived: true, IsSYNACK: accepts, SourceMAC: s.srcMAC, TTL: s.ttl}
			return
		}
	}
}

func (b *probeBatch) hasAllReplies() bool {
	for i := range b.replies {
		if b.replies[i].WasProbeSent && !b.replies[i].WasReceived {
			return false
		}
	}
	return true
}

func (b *probeBatch) close() error {
	var errs []error
	for _, fd := range b.fds {
		errs = append(errs, unix.Close(int(fd.Fd)))
	}
	return errors.Join(errs...)
}
