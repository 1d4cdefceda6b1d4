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
	"saru/internal/base/task"
	"saru/internal/kernel/rawsys"
	"saru/syncproto/kernelsync"
)

const (
	// maxInjectDatagramSize is the largest injected datagram, in bytes. It holds as many IPv4
	// records as fit into 8 KiB with the kernel's overhead. With one more the kernel
	// would allocate 16 KiB.
	maxInjectDatagramSize = kernelsync.HeaderSize + maxRecordsPerDatagram*kernelsync.RecordSize4
	maxRecordsPerDatagram = 216
	// maxUncheckedBytes bounds the kernel memory sent between two checks of the backup
	// thread's queue. Even the default receive buffer (212,992 bytes) has room for it, for
	// backupQueueHighWater, and for the quarter that the kernel releases late
	// (udp_rmem_release).
	maxUncheckedBytes = 64 << 10
	// backupQueueHighWater is the length of the backup thread's queue above which the injector
	// waits, in bytes.
	backupQueueHighWater = 64 << 10
	// MaxUnreadRecords bounds the injected records that the backup thread may not have read
	// yet: those in its socket at the last check, and those sent since.
	MaxUnreadRecords = ((maxUncheckedBytes+backupQueueHighWater)/(8192+256) + 1) * maxRecordsPerDatagram
	// backupStuckTimeout is how long the backup thread's queue may stay too long before the
	// thread counts as stuck.
	backupStuckTimeout = 5 * time.Second
	// stuckRetryTimeout replaces backupStuckTimeout while the thread is stuck, so that its recovery
	// is noticed soon.
	stuckRetryTimeout = 200 * time.Millisecond
	queuePollInterval = 2 * time.Millisecond
)

// skbTruesize returns the receive buffer space that a datagram of n bytes uses
// (net/core/skbuff.c). That is its payload, headers and struct skb_shared_info,
// rounded up by kmalloc, plus its struct sk_buff.
func skbTruesize(n int) int {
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
	// datagramsInFlight counts the datagrams that were sent, and have not reached the backup
	// thread's socket yet.
	datagramsInFlight int

	arrivals        arrivalCounter
	readSocketState func(netip.AddrPort) (udpSocket, error)
	// socketInode identifies the backup thread's socket. It changes when the thread restarts.
	socketInode uint64
	// socketDrops is that socket's drop count at the last check.
	socketDrops uint64
	// lostDatagrams counts the datagrams that the socket dropped, or that did not reach it.
	lostDatagrams atomic.Uint64
	// stuckReason describes why injection is stuck. It is nil while injection works.
	stuckReason atomic.Pointer[string]
	// isLoopbackBlocked is set if injection was last stuck because datagrams did not arrive.
	isLoopbackBlocked atomic.Bool
}

func newInjector(port uint16, syncID uint8) (*injector, error) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("injection socket: %w", err)
	}
	in := &injector{backupAddr: netip.AddrPortFrom(syncMulticastGroup, port), syncID: syncID, fd: fd, readSocketState: findBackupSocket}
	err = errors.Join(
		unix.BindToDevice(fd, "lo"),
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_PRIORITY, injectPriority),
		unix.Bind(fd, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}),
		unix.Connect(fd, &unix.SockaddrInet4{Addr: syncMulticastGroup.As4(), Port: int(port)}),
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

// sendMessage sends one message from the front of conns, and returns its number of records. It
// returns 0 if the first connection cannot be encoded. It locks for one message only, so a tap
// beat need not wait for a bulk transfer.
func (in *injector) sendMessage(conns []conntable.Connection) (int, error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.fd < 0 {
		return 0, errClosed
	}
	var n int
	var err error
	in.buf, n, err = kernelsync.AppendMessage(in.buf[:0], in.syncID, maxInjectDatagramSize, conns)
	if err != nil {
		return 0, nil
	}
	if err := in.waitForRoom(skbTruesize(len(in.buf))); err != nil {
		return 0, err
	}
	if err := in.sendBuffer(); err != nil {
		return 0, err
	}
	if in.stuckReason.Load() != nil {
		// After the backup thread was stuck, report success only once this message has reached
		// its socket.
		if err := in.waitUntilQueueAtMost(context.Background(), backupQueueHighWater); err != nil {
			return 0, err
		}
	}
	return n, nil
}

// waitForRoom waits until the backup thread has room for n more bytes.
func (in *injector) waitForRoom(n int) error {
	in.uncheckedBytes += n
	if in.uncheckedBytes < maxUncheckedBytes && in.stuckReason.Load() == nil {
		return nil
	}
	if err := in.waitUntilQueueAtMost(context.Background(), backupQueueHighWater); err != nil {
		return err
	}
	in.uncheckedBytes = n
	return nil
}

// waitUntilProcessed waits until the backup thread has processed all messages. The thread
// works in order, so it is enough to send an empty message and wait until that is read.
// Injection is blocked meanwhile, for at most backupStuckTimeout.
func (in *injector) waitUntilProcessed(ctx context.Context) error {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.fd < 0 {
		return errClosed
	}
	var err error
	if in.buf, _, err = kernelsync.AppendMessage(in.buf[:0], in.syncID, maxInjectDatagramSize, nil); err != nil {
		return fmt.Errorf("inject: %w", err)
	}
	if err := in.sendBuffer(); err != nil {
		return err
	}
	return in.waitUntilQueueAtMost(ctx, 0)
}

// sendBuffer sends the encoded message in in.buf to the backup thread.
func (in *injector) sendBuffer() error {
	// The call nearly never has to wait, so try first without waking the runtime's monitor.
	err := rawsys.Send(in.fd, in.buf)
	if err == unix.EAGAIN {
		_, err = unix.Write(in.fd, in.buf)
	}
	if err != nil {
		return fmt.Errorf("inject: %w", err)
	}
	in.datagramsInFlight++
	return nil
}

// waitUntilQueueAtMost waits until all sent datagrams are in the backup thread's socket, and
// at most limit bytes wait there.
func (in *injector) waitUntilQueueAtMost(ctx context.Context, limit int64) error {
	sent, timeout := in.datagramsInFlight > 0, backupStuckTimeout
	if in.stuckReason.Load() != nil {
		timeout = stuckRetryTimeout
	}
	for start := time.Now(); ; {
		in.datagramsInFlight = max(0, in.datagramsInFlight-in.arrivals.takeCount())
		s, err := in.readSocketState(in.backupAddr)
		if err != nil {
			return fmt.Errorf("inject: %w", err)
		}
		in.countDrops(s)
		if in.datagramsInFlight == 0 && s.queuedBytes <= limit {
			if sent {
				in.stuckReason.Store(nil)
			}
			return nil
		}
		if time.Since(start) > timeout {
			if in.stuckReason.Load() == nil {
				// Inject has already reported success for these datagrams, so only this
				// counter can show their loss.
				in.lostDatagrams.Add(uint64(in.datagramsInFlight))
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

// countDrops adds the new drops of the backup thread's socket to lostDatagrams. A different
// socket means that the thread was restarted. The old socket's unread data is unknown, and
// counts as one datagram.
func (in *injector) countDrops(s udpSocket) {
	if s.inode != in.socketInode {
		if in.socketInode != 0 {
			in.lostDatagrams.Add(1)
		}
		in.socketInode, in.socketDrops = s.inode, 0
	}
	// The kernel's counter wraps at 32 bits.
	in.lostDatagrams.Add(uint64(uint32(s.drops - in.socketDrops)))
	in.socketDrops = s.drops
}

// abandonInFlight stops waiting for the missing datagrams, and returns an error that describes
// why injection is stuck.
func (in *injector) abandonInFlight(queue int64, after time.Duration) error {
	in.isLoopbackBlocked.Store(in.datagramsInFlight != 0)
	if in.datagramsInFlight == 0 {
		return fmt.Errorf("inject: the backup thread leaves %d bytes unread for %v", queue, after)
	}
	in.datagramsInFlight = 0
	// The saru of 0.3.0 recognizes this failure by the words "did not arrive over lo".
	return fmt.Errorf("IPVS gets no connections, because datagrams to UDP %v did not arrive over lo; let the firewall accept them", in.backupAddr)
}

// isBlockedOnLoopback reports whether injection is stuck because its datagrams do not arrive.
func (in *injector) isBlockedOnLoopback() bool {
	return in.stuckReason.Load() != nil && in.isLoopbackBlocked.Load()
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

// An arrivalCounter counts the injected datagrams that have passed through lo and reached the
// backup thread's socket.
type arrivalCounter interface {
	// takeCount returns the number of arrivals since the last call. It does not wait.
	takeCount() int
	close() error
}

// An arrivalSocket counts arrivals by receiving a copy of each injected datagram. It is a
// second socket on the backup thread's group and port on lo, connected to the injector. The
// kernel delivers each datagram to both sockets in one step (net/ipv4/udp.c,
// __udp4_lib_mcast_deliver). Its buffer holds as much as may wait for the backup thread.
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
		// The backup thread's socket has the same address and this option too, which lets both
		// be bound.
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
	_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 2*maxUncheckedBytes)
	return arrivalSocket(fd), nil
}

func (s arrivalSocket) takeCount() (n int) {
	var first [1]byte
	for {
		if _, err := rawsys.Read(int(s), first[:]); err != nil {
			return n
		}
		n++
	}
}

func (s arrivalSocket) close() error { return unix.Close(int(s)) }
