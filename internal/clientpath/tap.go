package clientpath

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"saru/internal/sock"
)

// A tap is a packet socket for one EtherType on all interfaces. All runs share it, because
// the kernel shows each packet to each such socket, and takes milliseconds to close one.
type tap struct {
	etherType uint16
	file      *os.File
	conn      syscall.RawConn
	reader    sync.WaitGroup
	users     int // Prober.mu guards it.

	mu          sync.Mutex
	subscribers map[topic][]*subscriber
	buffer      [snapSize]byte
	overflowAt  time.Time // This is when the kernel last reported lost packets.
}

// A subscriber is called for each answer of its topics. It must not block.
type subscriber func(answer)

const (
	snapSize      = 160     // It covers the headers of an ICMP error and of the packet that it quotes.
	receiveBuffer = 4 << 20 // It holds the answers of a batch of some thousand runs.
)

// ErrNoCapability means that this process may not build packets.
var ErrNoCapability = errors.New("a path check needs root, or CAP_NET_RAW and CAP_NET_ADMIN")

func openTap(etherType uint16) (*tap, error) {
	// The socket receives nothing until it is bound, and by then it has its filter.
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if errors.Is(err, unix.EPERM) {
		return nil, ErrNoCapability
	} else if err != nil {
		return nil, fmt.Errorf("open a packet socket: %w", err)
	}
	t := &tap{etherType: etherType, file: os.NewFile(uintptr(fd), "packet socket"), subscribers: map[topic][]*subscriber{}}
	t.conn, _ = t.file.SyscallConn()                                                // It fails only for a nil file.
	_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, receiveBuffer) // The default will do for few servers.
	if err = sock.AttachFilter(fd, filter(etherType)...); err == nil {
		err = unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: sock.NetworkOrder(etherType)})
	}
	if err != nil {
		t.file.Close()
		return nil, fmt.Errorf("open a packet socket: %w", err)
	}
	t.reader.Go(func() {
		for t.conn.Read(t.receive) == nil {
		}
	})
	return t, nil
}

func (t *tap) close() {
	t.file.Close()
	t.reader.Wait()
}

// filter keeps the clients' packets in the kernel. It passes TCP with SYN or RST to the ports of
// runs, and the types of ICMP that parseAnswer knows.
func filter(etherType uint16) []bpf.Instruction {
	pass, drop := bpf.RetConstant{Val: snapSize}, bpf.RetConstant{Val: 0}
	if etherType == unix.ETH_P_ARP {
		return []bpf.Instruction{pass}
	}
	var loadHeaderSize bpf.Instruction = bpf.LoadMemShift{Off: 0}
	protocolAt, icmp, types := uint32(9), uint32(unix.IPPROTO_ICMP), []uint32{icmp4EchoReply, icmp4Unreachable}
	if etherType == unix.ETH_P_IPV6 {
		loadHeaderSize = bpf.LoadConstant{Dst: bpf.RegX, Val: ip6Size}
		protocolAt, icmp, types = 6, unix.IPPROTO_ICMPV6, []uint32{icmp6EchoReply, icmp6Unreachable, icmp6BadParameter, icmp6Advertisement}
	}
	program := []bpf.Instruction{
		loadHeaderSize,
		bpf.LoadAbsolute{Off: protocolAt, Size: 1},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: icmp, SkipTrue: 7},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.IPPROTO_TCP, SkipTrue: 5},
		bpf.LoadIndirect{Off: 2, Size: 2},
		bpf.JumpIf{Cond: bpf.JumpLessThan, Val: firstPort, SkipTrue: 3},
		bpf.LoadIndirect{Off: 13, Size: 1},
		bpf.JumpIf{Cond: bpf.JumpBitsNotSet, Val: flagSYN | flagRST, SkipTrue: 1},
		pass,
		drop,
		bpf.LoadIndirect{Off: 0, Size: 1},
	}
	for _, icmpType := range types {
		program = append(program, bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: icmpType, SkipTrue: 1}, pass)
	}
	return append(program, drop)
}

// receive hands waiting packets to their subscribers, and reports whether more may wait.
func (t *tap) receive(fd uintptr) bool {
	const batch = 256 // A flood must not keep the lock.
	t.mu.Lock()
	defer t.mu.Unlock()
	for range batch {
		n, from, err := unix.Recvfrom(int(fd), t.buffer[:], 0)
		link, is := from.(*unix.SockaddrLinklayer)
		if err != nil || !is {
			return false
		}
		if a, ok := parseAnswer(t.etherType, mac(link.Addr[:]), t.buffer[:n]); ok {
			for _, notify := range t.subscribers[a.topic] {
				(*notify)(a)
			}
		}
	}
	return true
}

// flush delivers the answers that have arrived, however late the tap's reader is.
func (t *tap) flush() {
	const mostBatches = 64
	_ = t.conn.Control(func(fd uintptr) { // It fails only after close.
		for i := 0; i < mostBatches && t.receive(fd); i++ {
		}
	})
}

// overflowedSince reports whether the kernel may have dropped packets for lack of room since then.
func (t *tap) overflowedSince(start time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_ = t.conn.Control(func(fd uintptr) { // It fails only after close.
		// Reading the counters resets them.
		if stats, err := unix.GetsockoptTpacketStats(int(fd), unix.SOL_PACKET, unix.PACKET_STATISTICS); err == nil && stats.Drops > 0 {
			t.overflowAt = time.Now()
		}
	})
	return t.overflowAt.After(start)
}

func (t *tap) subscribe(to topic, notify subscriber) (cancel func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.subscribers[to] = append(t.subscribers[to], &notify)
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.subscribers[to] = slices.DeleteFunc(t.subscribers[to], func(s *subscriber) bool { return s == &notify })
		if len(t.subscribers[to]) == 0 {
			delete(t.subscribers, to)
		}
	}
}

// send sends a packet of the tap's EtherType to the next hop, past routing and IPVS.
func (t *tap) send(r *route, payload []byte) (err error) {
	to := &unix.SockaddrLinklayer{Protocol: sock.NetworkOrder(t.etherType), Ifindex: r.link.Index, Halen: uint8(len(r.nextMAC))}
	copy(to.Addr[:], r.nextMAC[:])
	closed := t.conn.Control(func(fd uintptr) { err = unix.Sendto(int(fd), payload, 0, to) })
	if err = errors.Join(closed, err); err != nil {
		return fmt.Errorf("send on %s: %w", r.link.Name, err)
	}
	return nil
}
