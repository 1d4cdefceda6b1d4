package sarulab

import (
	"bytes"
	"encoding/binary"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"saru/internal/seal"
	"saru/membership"
	"saru/test/lib/datagrams"
)

// A Capture listens at a director's port of the switch, and opens the messages there with the
// cluster's key. It records when each heartbeat was sent, when its first grant came, and when
// other directors were heard. All times are the kernel's timestamps.
type Capture struct {
	raw syscall.RawConn
	// missed counts the frames that the kernel had no room for.
	missed int

	// readMu is held from the reading of a frame until it is recorded.
	readMu sync.Mutex
	// Each direction and each path has a replay window of its own.
	openers [2][2]*seal.Opener
	decoder membership.Decoder

	Mu        sync.Mutex
	id        membership.NodeID
	SentAt    map[heartbeatID]time.Time
	Leases    map[heartbeatID]time.Duration
	grantedAt map[heartbeatID]time.Time
	// peerHeartbeats lists the times at which other directors' heartbeats came.
	peerHeartbeats []time.Time
	// keepCount is how many sealed messages are to be copied to sealedMessages.
	keepCount      int
	sealedMessages [][]byte
}

type heartbeatID struct{ inc, n uint64 }

const (
	HeartbeatEtherType = 0x88b5
	HeartbeatPort      = 7947
)

// heartbeatFilter passes heartbeat frames, and UDP datagrams to the heartbeats' port.
var heartbeatFilter = []bpf.Instruction{
	bpf.LoadAbsolute{Off: 12, Size: 2},
	bpf.JumpIf{Cond: bpf.JumpEqual, Val: HeartbeatEtherType, SkipTrue: 7},
	bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.ETH_P_IP, SkipTrue: 7},
	bpf.LoadAbsolute{Off: 23, Size: 1},
	bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.IPPROTO_UDP, SkipTrue: 5},
	bpf.LoadMemShift{Off: 14},
	bpf.LoadIndirect{Off: 16, Size: 2},
	bpf.JumpIf{Cond: bpf.JumpEqual, Val: HeartbeatPort, SkipTrue: 1},
	bpf.Jump{Skip: 1},
	bpf.RetConstant{Val: 1 << 16},
	bpf.RetConstant{Val: 0},
}

// StartCapture begins to listen at n's port.
func (n *Node) StartCapture() *Capture {
	n.Helper()
	c := &Capture{id: membership.ID(n.Name), SentAt: map[heartbeatID]time.Time{}, grantedAt: map[heartbeatID]time.Time{}}
	c.Leases = map[heartbeatID]time.Duration{}
	keys, err := seal.LoadKeyring(n.Dir + "/key")
	n.Must(err)
	for i := range c.openers {
		c.openers[i] = [2]*seal.Opener{seal.NewOpener(keys, "heartbeat"), seal.NewOpener(keys, "heartbeat")}
	}
	filter, err := bpf.Assemble(heartbeatFilter)
	n.Must(err)
	var file *os.File
	n.Must(InNamespace(n.SwitchNS, func() error {
		port, err := net.InterfaceByName(n.Name)
		if err != nil {
			return err
		}
		fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
		if err != nil {
			return err
		}
		file = os.NewFile(uintptr(fd), "capture")
		prog := unix.SockFprog{Len: uint16(len(filter)), Filter: sockFilters(filter)}
		if err := unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &prog); err != nil {
			return err
		}
		if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_TIMESTAMPNS, 1); err != nil {
			return err
		}
		// The buffer must hold all that arrives while this process is not scheduled.
		if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 16<<20); err != nil {
			return err
		}
		all := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ALL))
		return unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: all, Ifindex: port.Index})
	}))
	c.raw, err = file.SyscallConn()
	n.Must(err)
	n.GoUntilCleanup(func() { file.Close() }, c.readPackets)
	return c
}

func sockFilters(raw []bpf.RawInstruction) *unix.SockFilter {
	out := make([]unix.SockFilter, len(raw))
	for i, r := range raw {
		out[i] = unix.SockFilter{Code: r.Op, Jt: r.Jt, Jf: r.Jf, K: r.K}
	}
	return &out[0]
}

// readPackets records packets until the socket is closed.
func (c *Capture) readPackets() {
	// The only error is the closing of the socket.
	_ = c.raw.Read(func(fd uintptr) (isDone bool) {
		c.readQueuedPackets(fd)
		return false
	})
}

// CatchUp returns when all frames that have passed the port so far are recorded. On a busy machine
// the reader can lag by a second, and a heartbeat that it has yet to read would count as never sent.
func (c *Capture) CatchUp() {
	// A closed socket has nothing left to record.
	_ = c.raw.Control(c.readQueuedPackets)
}

func (c *Capture) readQueuedPackets(fd uintptr) {
	c.readMu.Lock()
	defer c.readMu.Unlock()
	var buf [4096]byte
	var oob [128]byte
	for {
		k, o, _, from, err := unix.Recvmsg(int(fd), buf[:], oob[:], 0)
		if err == unix.EAGAIN {
			return
		}
		link, ok := from.(*unix.SockaddrLinklayer)
		at, stamped := datagrams.Timestamp(oob[:o])
		if err != nil || !ok || !stamped || k < 42 {
			continue
		}
		// The first 42 bytes are the headers of Ethernet, IPv4 and UDP.
		out, frame, sealed := 0, 0, buf[42:k]
		if link.Pkttype == unix.PACKET_OUTGOING {
			out = 1
		}
		if binary.BigEndian.Uint16(buf[12:]) == HeartbeatEtherType {
			frame, sealed = 1, buf[14:k]
		}
		plain, _, _, err := c.openers[out][frame].Open(nil, sealed)
		if err != nil {
			// A test may send messages that do not open.
			continue
		}
		if m, err := c.decoder.Decode(plain); err == nil {
			c.recordMessage(m, at, sealed)
		}
	}
}

func (c *Capture) recordMessage(m membership.Message, at time.Time, sealed []byte) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	if len(c.sealedMessages) < c.keepCount {
		c.sealedMessages = append(c.sealedMessages, bytes.Clone(sealed))
	}
	switch m := m.(type) {
	case *membership.Heartbeat:
		if m.From == c.id {
			keepEarliest(c.SentAt, heartbeatID{m.Inc, m.N}, at)
			c.Leases[heartbeatID{m.Inc, m.N}] = m.Lease
		} else {
			c.peerHeartbeats = append(c.peerHeartbeats, at)
		}
	case *membership.Ack:
		if b := (heartbeatID{m.ToInc, m.N}); m.To == c.id && !m.Granted.Empty() {
			keepEarliest(c.grantedAt, b, at)
		}
	}
}

func keepEarliest(m map[heartbeatID]time.Time, b heartbeatID, at time.Time) {
	if t, known := m[b]; !known || at.Before(t) {
		m[b] = at
	}
}

// grantAge returns how long before t the newest heartbeat was sent that had its grant by then.
// That is the age of the grant under which a packet was accepted at t.
func (c *Capture) grantAge(t time.Time) time.Duration {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	// The two paths leave the times slightly out of order.
	slices.SortFunc(c.peerHeartbeats, time.Time.Compare)
	age := time.Hour
	for b, sent := range c.SentAt {
		if sent.After(t) || t.Sub(sent) >= age {
			continue
		}
		if at, ok := c.grantedAt[b]; ok && !at.After(t) || !c.grantNeedlessFrom(sent).After(t) {
			age = t.Sub(sent)
		}
	}
	return age
}

// grantNeedlessFrom returns the time from which a heartbeat sent at t needs no grant, because
// no other director was heard for an interval. That happens when all stall at once. A director
// that keeps its share stops waiting for a peer's answer after two ticks without its heartbeat
// (membership, Slow machines), and two ticks are at least about an interval apart.
func (c *Capture) grantNeedlessFrom(t time.Time) time.Time {
	i, _ := slices.BinarySearchFunc(c.peerHeartbeats, t, time.Time.Compare)
	last := time.Time{}
	if i > 0 {
		last = c.peerHeartbeats[i-1]
	}
	for _, next := range c.peerHeartbeats[i:] {
		if next.Sub(last) > Pace.Lease/6 {
			break
		}
		last = next
	}
	if end := last.Add(Pace.Lease / 6); end.After(t) {
		return end
	}
	return t
}

// missedFrames returns how many frames the kernel had no room for.
func (c *Capture) missedFrames() int {
	_ = c.raw.Control(func(fd uintptr) {
		// Reading the counters resets them (packet(7)).
		if st, err := unix.GetsockoptTpacketStats(int(fd), unix.SOL_PACKET, unix.PACKET_STATISTICS); err == nil {
			c.missed += int(st.Drops)
		}
	})
	return c.missed
}

// SentAge returns how long before t the newest heartbeat was sent.
func (c *Capture) SentAge(t time.Time) time.Duration {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	age := time.Hour
	for _, sent := range c.SentAt {
		if !sent.After(t) {
			age = min(age, t.Sub(sent))
		}
	}
	return age
}

// CollectSealed returns the next n messages that pass, still sealed.
func (c *Capture) CollectSealed(n int) [][]byte {
	c.Mu.Lock()
	c.keepCount, c.sealedMessages = n, nil
	c.Mu.Unlock()
	for {
		time.Sleep(Pace.Lease / 6)
		c.Mu.Lock()
		kept := c.sealedMessages
		c.Mu.Unlock()
		if len(kept) == n {
			return kept
		}
	}
}

// forgetBefore drops the records before t. They must be too old to justify any packet from now
// on.
func (c *Capture) forgetBefore(t time.Time) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	for b, at := range c.SentAt {
		if at.Before(t) {
			delete(c.SentAt, b)
			delete(c.grantedAt, b)
			delete(c.Leases, b)
		}
	}
	c.peerHeartbeats = slices.DeleteFunc(c.peerHeartbeats, t.After)
}
