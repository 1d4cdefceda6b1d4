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

	"saru/internal/sock"
)

// A Request is one probe.
type Request struct {
	MAC       [6]byte        // that the frame goes to
	From      netip.AddrPort // an address of this host on the interface, and any port
	To        netip.AddrPort // the virtual service
	Handshake bool           // a SYN; else an ACK of no connection
}

// An Reply is the reply to a Question.
type Reply struct {
	Sent     bool // else nothing can have come
	Came     bool
	Accepted bool    // a SYN-ACK; else a reset
	MAC      [6]byte // that it came from
	Hops     uint8   // TTL or hop limit; lower if it was forwarded
}

// Send sends probes from an interface in the calling thread's network namespace. It
// returns the answers in the same order, as soon as all have arrived or the time is up.
// All probes of one family must have the same source address.
//
// The replies come to this director's own address from a virtual address, which is also its
// own. The IP layer drops such packets, so Send reads them from a packet socket.
func Send(device string, questions []Request, within time.Duration) (answers []Reply, err error) {
	a := asking{questions: questions, answers: make([]Reply, len(questions)), sent: make([]segment, len(questions))}
	defer func() { err = errors.Join(err, a.close()) }()
	if err := a.open(device); err != nil {
		return nil, fmt.Errorf("send probes on %s: %w", device, err)
	}
	for i := range questions {
		a.send(i)
	}
	err = a.hear(time.Now().Add(within))
	for i := range questions {
		if questions[i].Handshake && a.answers[i].Sent {
			a.reset(i)
		}
	}
	return a.answers, err
}

// An asking is one call of Ask.
type asking struct {
	questions []Request
	answers   []Reply
	sent      []segment
	fds       []unix.PollFd // a socket for each family in use
	own       [6]byte
	link      unix.SockaddrLinklayer
	buf       [snapSize]byte
}

// snapSize covers an answer's headers.
const snapSize = 160

func (a *asking) open(device string) error {
	for _, is4 := range []bool{true, false} {
		for _, q := range a.questions {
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
func (a *asking) listen(device string, to netip.Addr) error {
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
	a.link = unix.SockaddrLinklayer{Ifindex: int(ifr.Uint32()), Halen: 6}
	proto := uint16(etherIP6)
	if to.Is4() {
		proto = etherIP4
	}
	err = errors.Join(
		sock.AttachFilter(fd, append(sock.DropOtherVLANs(a.link.Ifindex), tcpTo(to)...)...),
		unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_IGNORE_OUTGOING, 1),
		unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: sock.NetworkOrder(proto), Ifindex: a.link.Ifindex}))
	if err != nil {
		return err
	}
	name, err := unix.Getsockname(fd)
	if at, ok := name.(*unix.SockaddrLinklayer); ok && at.Halen == 6 {
		a.own = [6]byte(at.Addr[:6])
		return nil
	}
	return errors.Join(err, errNotEthernet)
}

var errNotEthernet = errors.New("not an Ethernet interface")

// tcpTo takes TCP segments to one address.
func tcpTo(to netip.Addr) []bpf.Instruction {
	proto, end := uint32(etherSize+9), uint32(etherSize+ip4Size)
	if to.Is6() {
		proto, end = etherSize+6, etherSize+ip6Size
	}
	b := to.AsSlice()
	return []bpf.Instruction{
		bpf.LoadAbsolute{Off: proto, Size: 1},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.IPPROTO_TCP, SkipTrue: 3},
		bpf.LoadAbsolute{Off: end - 4, Size: 4}, // the last word of the destination
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: binary.BigEndian.Uint32(b[len(b)-4:]), SkipTrue: 1},
		bpf.RetConstant{Val: snapSize},
		bpf.RetConstant{Val: 0},
	}
}

func (a *asking) send(i int) {
	var numbers [8]byte
	rand.Read(numbers[:])
	q := &a.questions[i]
	s := segment{srcMAC: a.own, dstMAC: q.MAC, src: q.From, dst: q.To, seq: binary.BigEndian.Uint32(numbers[:]), flags: flagSYN}
	if !q.Handshake {
		s.flags, s.ack = flagACK, binary.BigEndian.Uint32(numbers[4:])
	}
	a.sent[i] = s
	a.answers[i].Sent = a.write(&s) == nil
}

func (a *asking) write(s *segment) error {
	copy(a.link.Addr[:], s.dstMAC[:])
	frame := s.appendFrame(make([]byte, 0, etherSize+ip6Size+tcpSize))
	return unix.Sendto(int(a.fds[0].Fd), frame, 0, &a.link)
}

// reset aborts the connection that a SYN opened. Even without an answer it may be
// half-open at the real server.
func (a *asking) reset(i int) {
	s := a.sent[i]
	s.flags, s.seq = flagRST, s.seq+1
	_ = a.write(&s) // else the real server forgets it after a minute
}

// hear reads answers until all have arrived or the time is up. Answers queued in the
// sockets still count, however late this process is.
func (a *asking) hear(until time.Time) error {
	for {
		a.drain()
		left := time.Until(until)
		if left <= 0 || a.complete() {
			return nil
		}
		if _, err := unix.Poll(a.fds, int(left.Milliseconds())+1); err != nil && !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}

func (a *asking) drain() {
	for _, fd := range a.fds {
		for range 1024 { // of a flood the rest waits
			n, _, err := unix.Recvfrom(int(fd.Fd), a.buf[:], unix.MSG_DONTWAIT)
			if errors.Is(err, unix.ENETDOWN) {
				continue // reported once
			}
			if err != nil {
				break
			}
			if s, ok := parseFrame(a.buf[:n]); ok {
				a.note(&s)
			}
		}
	}
}

// note matches a segment to its probe by the sequence numbers, which an off-path host
// does not know. The source may differ: under LVS-NAT a real server on the same LAN
// answers from its own address and port.
func (a *asking) note(s *segment) {
	for i := range a.sent {
		q := &a.sent[i]
		if s.dst != q.src || a.answers[i].Came {
			continue
		}
		accepts := q.flags == flagSYN && s.flags&(flagSYN|flagACK) == flagSYN|flagACK && s.ack == q.seq+1
		resets := s.flags&flagRST != 0 && (q.flags == flagSYN && s.ack == q.seq+1 || q.flags == flagACK && s.seq == q.ack)
		if accepts || resets {
			a.answers[i] = Reply{Sent: true, Came: true, Accepted: accepts, MAC: s.srcMAC, Hops: s.hops}
			return
		}
	}
}

func (a *asking) complete() bool {
	for i := range a.answers {
		if a.answers[i].Sent && !a.answers[i].Came {
			return false
		}
	}
	return true
}

func (a *asking) close() error {
	var errs []error
	for _, fd := range a.fds {
		errs = append(errs, unix.Close(int(fd.Fd)))
	}
	return errors.Join(errs...)
}
