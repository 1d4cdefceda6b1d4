package ipvs

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"saru/conntable"
	"saru/internal/daemon/older"
	"saru/syncproto/kernelsync"
)

// A fakeLoopback simulates lo and the backup thread. Datagrams wait in the backlog for some
// checks of the queue, and then all enter the socket. The thread reads some of them between
// two checks.
type fakeLoopback struct {
	// fd receives the injector's datagrams.
	fd int
	// delayChecks is the number of checks for which the backlog waits.
	delayChecks  int
	readPerCheck int64
	checks       int
	backlog      []int64
	queue        int64
	// maxQueue is the longest that the queue has ever been.
	maxQueue    int64
	lastMessage []byte
	arrivals    int
}

func (l *fakeLoopback) readSocketState(netip.AddrPort) (udpSocket, error) {
	buf := make([]byte, 1<<16)
	for {
		n, _, err := unix.Recvfrom(l.fd, buf, unix.MSG_DONTWAIT)
		if err != nil {
			break
		}
		l.backlog = append(l.backlog, int64(skbTruesize(n)))
		l.lastMessage = append(l.lastMessage[:0], buf[:n]...)
	}
	l.queue = max(l.queue-l.readPerCheck, 0)
	if l.checks++; l.checks > l.delayChecks {
		l.checks = 0
		for _, n := range l.backlog {
			l.queue += n
		}
		l.arrivals += len(l.backlog)
		l.backlog = nil
	}
	l.maxQueue = max(l.maxQueue, l.queue)
	return udpSocket{queuedBytes: l.queue}, nil
}

func (l *fakeLoopback) takeCount() int {
	n := l.arrivals
	l.arrivals = 0
	return n
}

func (l *fakeLoopback) close() error { return nil }

func injectorTo(t *testing.T, l *fakeLoopback) *injector {
	t.Helper()
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_DGRAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Close(fds[1]) })
	l.fd = fds[1]
	in := &injector{syncID: 1, fd: fds[0], arrivals: l, readSocketState: l.readSocketState}
	t.Cleanup(func() { in.close() })
	return in
}

func beatEntries(n int) []conntable.Connection {
	conns := make([]conntable.Connection, n)
	for i := range conns {
		conns[i] = beatEntry(i)
	}
	return conns
}

// The backup thread's queue never exceeds the default receive buffer. That holds even if
// datagrams are delayed on lo, so that the queue looks empty.
func TestInjectorNeverOverflowsReceiveBuffer(t *testing.T) {
	for name, late := range map[string]int{"at once": 0, "soon": 1, "late": 30} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := &fakeLoopback{delayChecks: late, readPerCheck: 9000}
				in := injectorTo(t, l)
				conns := beatEntries(20000)
				sent, bad, err := in.inject(conns)
				if err != nil || sent != len(conns) || bad != 0 {
					t.Fatalf("%d sent, %d bad, %v", sent, bad, err)
				}
				const rcvbuf = 212_992
				if limit := int64(rcvbuf - rcvbuf/4); l.maxQueue > limit || l.maxQueue < maxUncheckedBytes/2 {
					t.Errorf("up to %d bytes waited; at most %d should", l.maxQueue, limit)
				}
				l.delayChecks = 0
				if err := in.waitUntilProcessed(t.Context()); err != nil || l.queue != 0 || in.datagramsInFlight != 0 {
					t.Errorf("%v; %d bytes and %d datagrams are left", err, l.queue, in.datagramsInFlight)
				}
			})
		})
	}
}

// The injector fails with a reason if the thread does not read, or if datagrams do not arrive.
// It recovers when they do.
func TestStuckInjectorFailsAndRecovers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &fakeLoopback{}
		in := injectorTo(t, l)
		if _, _, err := in.inject(beatEntries(20000)); err == nil || !strings.Contains(err.Error(), "unread") {
			t.Errorf("a stuck thread: %v", err)
		}
		l.readPerCheck = 1 << 20
		l.delayChecks = 1 << 30
		if _, _, err := in.inject(beatEntries(20000)); err == nil || !strings.Contains(err.Error(), "did not arrive") {
			t.Errorf("a firewall: %v", err)
		}
		l.delayChecks = 0
		if sent, _, err := in.inject(beatEntries(20000)); err != nil || sent != 20000 {
			t.Errorf("afterwards: %d sent, %v", sent, err)
		}
		if err := in.close(); err != nil {
			t.Error(err)
		}
		if _, _, err := in.inject(beatEntries(1)); !errors.Is(err, errClosed) {
			t.Errorf("after close: %v", err)
		}
	})
}

// The reason for being stuck stays set for exactly as long as datagrams do not arrive,
// although the queue looks empty.
func TestInjectorStaysStuckUntilDatagramsArrive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &fakeLoopback{readPerCheck: 1 << 20, delayChecks: 1 << 30}
		in := injectorTo(t, l)
		beat := func() { in.inject(beatEntries(1)) }
		for in.stuckReason.Load() == nil {
			beat()
		}
		for range 100 {
			beat()
			if why := in.stuckReason.Load(); why == nil || !older.SaysLoopbackBlocked(*why) || !in.isLoopbackBlocked.Load() {
				t.Fatal("the reason was cleared too early")
			}
		}
		l.delayChecks = 0
		began := time.Now()
		for range 2 {
			beat()
		}
		if why := in.stuckReason.Load(); why != nil || time.Since(began) > 2*stuckRetryTimeout {
			t.Errorf("after %v still: %v", time.Since(began), *why)
		}
	})
}

// Datagrams that were reported as sent before the injector noticed the blockage count as lost.
// Afterwards only those that arrive are reported as sent.
func TestBlockedDatagramsAreCountedAsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &fakeLoopback{readPerCheck: 1 << 20, delayChecks: 1 << 30}
		in := injectorTo(t, l)
		sent := uint64(0)
		for range 100 {
			if n, _, err := in.inject(beatEntries(maxRecordsPerDatagram)); err == nil && n == maxRecordsPerDatagram {
				sent++
			}
		}
		if lost := in.lostDatagrams.Load(); sent == 0 || sent != lost {
			t.Errorf("%d datagrams were sent, and %d count as lost", sent, lost)
		}
		l.delayChecks = 0
		if n, _, err := in.inject(beatEntries(1)); err != nil || n != 1 || in.lostDatagrams.Load() != sent || in.stuckReason.Load() != nil {
			t.Errorf("afterwards %d sent, %v; %d lost, trouble %v", n, err, in.lostDatagrams.Load(), in.stuckReason.Load())
		}
	})
}

// Each drop of a socket counts once. A new socket counts as one more loss, for the old one's
// unread datagrams.
func TestDropsAreCountedAcrossSocketRestarts(t *testing.T) {
	in := &injector{}
	for i, x := range []struct {
		inode, drops, lost uint64
	}{{7, 0, 0}, {7, 5, 5}, {7, 5, 5}, {9, 0, 6}, {9, 5, 11}, {11, 5, 17}, {11, 1<<32 - 1, 1<<32 + 11}, {11, 3, 1<<32 + 15}} {
		if in.countDrops(udpSocket{inode: x.inode, drops: x.drops}); in.lostDatagrams.Load() != x.lost {
			t.Errorf("look %d: %d lost, want %d", i, in.lostDatagrams.Load(), x.lost)
		}
	}
}

// waitUntilProcessed returns when the thread has read a final empty message, or when its
// context ends.
func TestSettleWaitsUntilBackupThreadHasReadAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &fakeLoopback{readPerCheck: 100}
		in := injectorTo(t, l)
		if _, _, err := in.inject(beatEntries(100)); err != nil {
			t.Fatal(err)
		}
		if err := in.waitUntilProcessed(t.Context()); err != nil || l.queue != 0 || in.datagramsInFlight != 0 {
			t.Errorf("%v; %d bytes and %d datagrams are left", err, l.queue, in.datagramsInFlight)
		}
		d := kernelsync.Decoder{SyncID: in.syncID}
		if err := d.Decode(l.lastMessage, func(*conntable.Connection) { t.Error("the last message has a record") }); err != nil || len(l.lastMessage) != kernelsync.HeaderSize {
			t.Errorf("the last message is %x, %v", l.lastMessage, err)
		}
		l.readPerCheck = 0
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if began, err := time.Now(), in.waitUntilProcessed(ctx); !errors.Is(err, context.DeadlineExceeded) || time.Since(began) > time.Second+queuePollInterval {
			t.Errorf("%v after %v", err, time.Since(began))
		}
	})
}

func TestTruesizeMatchesKernelAccounting(t *testing.T) {
	// As the queue of an empty socket shows them for one datagram, Linux 6.1.
	for n, want := range map[int]int{44: 768, maxInjectDatagramSize: 8<<10 + 256, maxInjectDatagramSize + 36: 16<<10 + 256, 9188: 16<<10 + 256} {
		if got := skbTruesize(n); got != want {
			t.Errorf("%d bytes take %d, want %d", n, got, want)
		}
	}
}
