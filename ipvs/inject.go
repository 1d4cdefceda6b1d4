package ipvs

import (
	"context"
	"errors"
	"fmt"
	"math/bits"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"saru/conntable"
	"saru/internal/task"
	"saru/syncproto/kernelsync"
)

const (
	// maxInjectSize is the largest injected datagram, in bytes. It holds as many IPv4
	// records as fit into 8 KiB with the kernel's overhead. With one more the kernel
	// would allocate 16 KiB.
	maxInjectSize    = kernelsync.HeaderSize + maxInjectRecords*kernelsync.RecordSize4
	maxInjectRecords = 216
	// windowBytes bounds the kernel memory sent between two checks of the backup
	// thread's queue. Even the default receive buffer (212,992 bytes) has room for
	// it, for queueHighWater, and for the quarter that the kernel releases late
	// (udp_rmem_release).
	windowBytes = 64 << 10
	// queueHighWater is the length of the backup thread's queue above which the injector
	// waits, in bytes.
	queueHighWater = 64 << 10
	// MaxUnreadRecords bounds the records that the backup thread may not have read: those
	// queued at the last check, and those sent since.
	MaxUnreadRecords = ((windowBytes+queueHighWater)/(8192+256) + 1) * maxInjectRecords
	// stuckTimeout is how long the queue may stay high before the backup
	// thread counts as stuck.
	stuckTimeout = 5 * time.Second
	// stuckRetryTimeout replaces stuckTimeout while the thread is stuck, so that its recovery
	// is noticed soon.
	stuckRetryTimeout = 200 * time.Millisecond
	queuePollInterval = 2 * time.Millisecond
)

// truesize returns the receive buffer space that a datagram of n bytes uses
// (net/core/skbuff.c). That is its payload, headers and struct skb_shared_info,
// rounded up by kmalloc, plus its struct sk_buff.
func truesize(n int) int {
	const overhead, skb = 384, 256
	return 1<<bits.Len(uint(n+overhead-1)) + skb
}

// An injector sends sync messages to the backup thread, no faster than the thread
// reads them. The thread's socket overflows silently, so the injector watches its
// queue instead of guessing a rate.
//
// The queue can look empty too early: while softirqs wait for ksoftirqd, lo holds up to a
// thousand datagrams. So the injector trusts the queue's length only when all its datagrams
// have arrived (see arrivalSocket).
type injector struct {
	// backupAddr is the address of the backup thread's socket.
	backupAddr netip.AddrPort
	syncID     uint8

	mu  sync.Mutex
	fd  int
	buf []byte
	// uncheckedBytes is the kernel memory that was sent since the queue was last checked.
	uncheckedBytes int
	// inFlight counts the datagrams that were sent, and have not reached the sockets.
	inFlight int

	arrivals        arrivalCounter
	readSocketState func(netip.AddrPort) (udpSocket, error)
	// socketInode identifies the backup thread's socket. It changes when the thread restarts.
	socketInode uint64
	// socketDrops is that socket's drop count at the last check.
	socketDrops uint64
	// lost counts the datagrams that the socket dropped, or that did not reach it.
	lost atomic.Uint64
	// stuckReason describes why injection is stuck. It is nil while injection works.
	stuckReason atomic.Pointer[string]
}

func newInjector(port uint16, syncID uint8) (*injector, error) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("injection socket: %w", err)
	}
	in := &injector{backupAddr: netip.AddrPortFrom(syncGroup, port), syncID: syncID, fd: fd, readSocketState: findBackupSocket}
	err = errors.Join(
		unix.BindToDevice(fd, "lo"),
		unix.Bind(fd, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}),
		unix.Connect(fd, &unix.SockaddrInet4{Addr: syncGroup.As4(), Port: int(port)}),
	)
	if err == nil {
		in.arrivals, err = newArrivalSocket(in.backupAddr, fd)
	}
	if err != nil {
		unix.Close(fd)
		return nil, fmt.Errorf("injection socket on lo: %w", err)
	}
	return in, nil
}

var errClosed = errors.New("the tap is closed")

// inject sends conns in as many messages as it takes. It skips and counts the connections that
// no message can carry.
func (in *injector) inject(conns []conntable.Connection) (sent, unencodable int, err error) {
	for len(conns) > 0 {
		n, err := in.sendMessage(conns)
		if err != nil {
			return sent, unencodable, err
		}
		if n == 0 {
			n = 1
			unencodable++
		} else {
			sent += n
		}
		conns = conns[n:]
	}
	return sent, unencodable, nil
}

// sendMessage sends one message from the front of conns, and returns its number of records.
// It returns 0 if the first connection cannot be encoded. It locks for one message
// only, so a heartbeat need not wait for a bulk transfer.
func (in *injector) sendMessage(conns []conntable.Connection) (int, error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.fd < 0 {
		return 0, errClosed
	}
	var n int
	var err error
	in.buf, n, err = kernelsync.AppendMessage(in.buf[:0], in.syncID, maxInjectSize, conns)
	if err != nil {
		return 0, nil
	}
	if err := in.waitForRoom(truesize(len(in.buf))); err != nil {
		return 0, err
	}
	if err := in.write(); err != nil {
		return 0, err
	}
	if in.stuckReason.Load() != nil {
		// While stuck, report success only after the message has arrived.
		if err := in.waitForQueue(context.Background(), queueHighWater); err != nil {
			return 0, err
		}
	}
	return n, nil
}

// waitForRoom waits until the backup thread has room for n more bytes.
func (in *injector) waitForRoom(n int) error {
	if in.uncheckedBytes += n; in.uncheckedBytes < windowBytes && in.stuckReason.Load() == nil {
		return nil
	}
	if err := in.waitForQueue(context.Background(), queueHighWater); err != nil {
		return err
	}
	in.uncheckedBytes = n
	return nil
}

// settle waits until the backup thread has processed all messages. The thread works
// in order, so settle sends an empty message and waits until that is read. It
// blocks injection meanwhile, for at most stuckTimeout.
func (in *injector) settle(ctx context.Context) error {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.fd < 0 {
		return errClosed
	}
	var err error
	if in.buf, _, err = kernelsync.AppendMessage(in.buf[:0], in.syncID, maxInjectSize, nil); err != nil {
		return fmt.Errorf("inject: %w", err)
	}
	if err := in.write(); err != nil {
		return err
	}
	return in.waitForQueue(ctx, 0)
}

// write sends buf.
func (in *injector) write() error {
	if _, err := unix.Write(in.fd, in.buf); err != nil {
		return fmt.Errorf("inject: %w", err)
	}
	in.inFlight++
	return nil
}

// waitForQueue waits until all sent datagrams are in the backup thread's socket, and at most
// limit bytes wait there.
func (in *injector) waitForQueue(ctx context.Context, limit int64) error {
	sent, timeout := in.inFlight > 0, stuckTimeout
	if in.stuckReason.Load() != nil {
		timeout = stuckRetryTimeout
	}
	for start := time.Now(); ; {
		in.inFlight = max(0, in.inFlight-in.arrivals.takeCount())
		s, err := in.readSocketState(in.backupAddr)
		if err != nil {
			return fmt.Errorf("inject: %w", err)
		}
		in.countDrops(s)
		if in.inFlight == 0 && s.queuedBytes <= limit {
			if sent {
				in.stuckReason.Store(nil)
			}
			return nil
		}
		if time.Since(start) > timeout {
			if in.stuckReason.Load() == nil {
				// The callers that sent these datagrams have already seen success.
				in.lost.Add(uint64(in.inFlight))
			}
			err := in.abandonInFlight(s.queuedBytes, timeout)
			why := err.Error()
			in.stuckReason.Store(&why)
			return err
		}
		if !task.Pause(ctx, queuePollInterval) {
			return ctx.Err()
		}
	}
}

// countDrops adds the socket's new drops to lost. A different socket means that the thread was
// restarted. The old socket's unread data is unknown, and counts as one datagram.
func (in *injector) countDrops(s udpSocket) {
	if s.inode != in.socketInode {
		if in.socketInode != 0 {
			in.lost.Add(1)
		}
		in.socketInode, in.socketDrops = s.inode, 0
	}
	// The kernel's counter wraps at 32 bits.
	in.lost.Add(uint64(uint32(s.drops - in.socketDrops)))
	in.socketDrops = s.drops
}

// abandonInFlight stops waiting for the missing datagrams, and returns an error that describes
// why injection is stuck.
func (in *injector) abandonInFlight(queue int64, after time.Duration) error {
	if in.inFlight == 0 {
		return fmt.Errorf("inject: the backup thread leaves %d bytes unread for %v", queue, after)
	}
	lost := in.inFlight
	in.inFlight = 0
	return fmt.Errorf("inject: %d datagrams to %v did not arrive over lo within %v; let no firewall drop them", lost, in.backupAddr, after)
}

func (in *injector) close() error {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.fd < 0 {
		return nil
	}
	fd := in.fd
	in.fd = -1
	return errors.Join(in.arrivals.close(), unix.Close(fd))
}

// deletionRecord returns the record that makes the kernel drop c: the same entry with a
// timeout of one second. A TCP connection is also closed, so that its real server's
// active count falls.
func deletionRecord(c *conntable.Connection) conntable.Connection {
	d := *c
	d.Timeout = time.Second
	if !d.Template && d.Protocol == kernelsync.ProtoTCP {
		d.State = 6 // CLOSE
		d.Flags |= conntable.FlagInactive
	}
	return d
}

// An arrivalCounter counts the injected datagrams that have reached their group's sockets.
type arrivalCounter interface {
	// takeCount returns the number of arrivals since the last call. It does not wait.
	takeCount() int
	close() error
}

// An arrivalSocket is a second socket on the backup thread's group and port on lo, connected
// to the injector. The kernel delivers each datagram to both sockets in one step
// (net/ipv4/udp.c, __udp4_lib_mcast_deliver). Its buffer holds as much as may wait for the
// backup thread.
type arrivalSocket int

func newArrivalSocket(local netip.AddrPort, injector int) (arrivalSocket, error) {
	from, err := unix.Getsockname(injector)
	if err != nil {
		return -1, fmt.Errorf("witness: %w", err)
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return -1, fmt.Errorf("witness: %w", err)
	}
	err = errors.Join(
		// The backup thread's socket has this option too.
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1),
		unix.BindToDevice(fd, "lo"),
		unix.Bind(fd, &unix.SockaddrInet4{Addr: local.Addr().As4(), Port: int(local.Port())}),
		unix.Connect(fd, from),
	)
	if err != nil {
		unix.Close(fd)
		return -1, fmt.Errorf("witness: %w", err)
	}
	// An overflow here would count as a lost datagram. If the option is refused, the
	// system's default is usually large enough.
	_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 2*windowBytes)
	return arrivalSocket(fd), nil
}

func (w arrivalSocket) takeCount() (n int) {
	var first [1]byte
	for {
		if _, err := unix.Read(int(w), first[:]); err != nil {
			return n
		}
		n++
	}
}

func (w arrivalSocket) close() error { return unix.Close(int(w)) }
