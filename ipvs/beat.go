package ipvs

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"saru/conntable"
	"saru/internal/kernel/nl"
	"saru/syncproto/kernelsync"
)

const (
	// beatPort is the client's and the virtual UDP port of the dummy connections that make the
	// tap beats.
	beatPort = 8849
	// beatEntryTimeout is the timeout with which a tap beat's dummy connection is injected.
	// Its first packet replaces that with the kernel's UDP timeout.
	beatEntryTimeout = 60 * time.Second
	// maxBeatEntries bounds the dummy connections of the tap beats: one for each address of
	// 127.81.0.0/17.
	maxBeatEntries = 1 << 15
)

var (
	// beatClientNet holds the client addresses of the tap beats' dummy connections.
	beatClientNet = netip.MustParsePrefix("127.81.0.0/17")
	// beatVirtualAddr is the virtual address and also the real server of those connections.
	beatVirtualAddr = netip.MustParseAddr("127.81.255.254")

	// beatClientNet6 and beatVirtualAddr6 are the equivalents for IPv6, which has only one loopback
	// address. No interface has an address of beatClientNet6, and nothing is sent to it.
	beatClientNet6   = netip.MustParsePrefix("fd73:796e:6364::/113")
	beatVirtualAddr6 = netip.IPv6Loopback()
)

// IsBeat reports whether c is one of the dummy connections that a Tap creates to flush and
// test the sync threads (tap beats). Neither an audit nor a peer should see them.
func IsBeat(c *conntable.Connection) bool {
	if c.Protocol != kernelsync.ProtoUDP || c.Virtual.Port() != beatPort {
		return false
	}
	isIPv4Beat := c.Virtual.Addr() == beatVirtualAddr && beatClientNet.Contains(c.Client.Addr())
	isIPv6Beat := c.Virtual.Addr() == beatVirtualAddr6 && beatClientNet6.Contains(c.Client.Addr())
	return isIPv4Beat || isIPv6Beat
}

// beatEntry returns the dummy UDP connection for tap beat number i. It runs between loopback
// addresses, and its client address encodes i.
func beatEntry(i int) conntable.Connection {
	base := beatClientNet.Addr().As4()
	client := netip.AddrFrom4([4]byte{base[0], base[1], byte(i >> 8), byte(i)})
	c := conntable.Connection{
		Dest:    netip.AddrPortFrom(beatVirtualAddr, beatPort),
		Flags:   conntable.FlagFwdLocal,
		Timeout: beatEntryTimeout,
	}
	c.Client = netip.AddrPortFrom(client, beatPort)
	c.Virtual = netip.AddrPortFrom(beatVirtualAddr, beatPort)
	c.Protocol = kernelsync.ProtoUDP
	return c
}

// beatEntry6 is beatEntry for IPv6.
func beatEntry6(i int) conntable.Connection {
	client := beatClientNet6.Addr().As16()
	client[14], client[15] = byte(i>>8), byte(i)
	c := beatEntry(i)
	c.Client = netip.AddrPortFrom(netip.AddrFrom16(client), beatPort)
	c.Virtual = netip.AddrPortFrom(beatVirtualAddr6, beatPort)
	c.Dest = c.Virtual
	return c
}

// beatIndex returns the number that is encoded in the client address of c, a tap beat's entry.
func beatIndex(c *conntable.Connection) int {
	a := c.Client.Addr().As16()
	return int(a[14])<<8 | int(a[15])
}

// beatEntryCount returns how many dummy connections the tap must cycle through to get rate
// beats a second. The kernel reports an entry at a packet only if the last report is a refresh
// period old (ip_vs_sync.c, ip_vs_sync_conn_needed). A quarter is added for early ticks.
func beatEntryCount(rate int, refresh time.Duration) int {
	n := int(float64(rate)*refresh.Seconds()*1.25) + 1
	return min(max(n, 2), maxBeatEntries)
}

// A beatPinger sends the UDP packets (pings) that make the kernel report a tap beat's entry.
// Each goes from the entry's client to its virtual address. The entry forwards to this
// machine, so the same socket receives it.
type beatPinger struct {
	// socketByAddr has one socket for each virtual address. It is opened at first use, because IPv6
	// may be off.
	socketByAddr map[netip.Addr]int
	discardBuf   [16]byte
}

func newBeatPinger() (*beatPinger, error) {
	p := &beatPinger{socketByAddr: map[netip.Addr]int{}}
	_, err := p.socketFor(beatVirtualAddr)
	return p, err
}

func beatSockaddr(a netip.Addr) unix.Sockaddr {
	if a.Is4() {
		return &unix.SockaddrInet4{Addr: a.As4(), Port: beatPort}
	}
	return &unix.SockaddrInet6{Addr: a.As16(), Port: beatPort}
}

func (p *beatPinger) socketFor(at netip.Addr) (int, error) {
	if fd, ok := p.socketByAddr[at]; ok {
		return fd, nil
	}
	fd, err := unix.Socket(nl.FamilyOf(at), unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return -1, fmt.Errorf("heartbeat socket: %w", err)
	}
	if err = unix.Bind(fd, beatSockaddr(at)); err == nil && at.Is6() {
		// This option allows sending from beatClientNet6.
		err = unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_FREEBIND, 1)
	}
	if err != nil {
		unix.Close(fd)
		return -1, fmt.Errorf("heartbeat socket on %v port %d: %w", at, beatPort, err)
	}
	p.socketByAddr[at] = fd
	return fd, nil
}

// ping discards earlier pings from the socket, and sends one from entry's client.
func (p *beatPinger) ping(entry *conntable.Connection) error {
	from, to := entry.Client.Addr(), entry.Virtual.Addr()
	fd, err := p.socketFor(to)
	if err != nil {
		return err
	}
	for err == nil || errors.Is(err, unix.EINTR) {
		_, _, err = unix.Recvfrom(fd, p.discardBuf[:], unix.MSG_DONTWAIT)
	}
	var source []byte
	if from.Is4() {
		source = unix.PktInfo4(&unix.Inet4Pktinfo{Spec_dst: from.As4()})
	} else {
		source = unix.PktInfo6(&unix.Inet6Pktinfo{Addr: from.As16()})
	}
	if err := unix.Sendmsg(fd, []byte("beat"), source, beatSockaddr(to), 0); err != nil {
		return fmt.Errorf("heartbeat: %w", err)
	}
	return nil
}

func (p *beatPinger) close() (err error) {
	for _, fd := range p.socketByAddr {
		err = errors.Join(err, unix.Close(fd))
	}
	return err
}

// A beatState tracks the tap beats: their dummy connections, when each got its packet, and
// when the kernel last reported one.
type beatState struct {
	entries []conntable.Connection
	// entriesAhead is the number of entries that are already injected and still wait for their
	// ping.
	entriesAhead int
	// useIPv6 selects the address family of new entries.
	useIPv6 atomic.Bool

	mu              sync.Mutex
	pingedAt        []time.Time
	lastReportedAt  time.Time
	lastReportDelay time.Duration
	// firstErr is the first error since the last call of takeError.
	firstErr error
}

func newBeatState(rate int, refresh time.Duration) *beatState {
	n := beatEntryCount(rate, refresh)
	b := &beatState{entries: make([]conntable.Connection, n), pingedAt: make([]time.Time, n)}
	for i := range b.entries {
		b.entries[i] = beatEntry(i)
	}
	b.entriesAhead = min(max(1, int(float64(rate)*beatInjectLeadTime.Seconds())), n-1)
	return b
}

// renewEntry rebuilds the dummy connection i for IPv4 or IPv6, whichever is in use now, and
// returns it. Only Tap.runBeats calls it.
func (b *beatState) renewEntry(i int) conntable.Connection {
	b.entries[i] = beatEntry(i)
	if b.useIPv6.Load() {
		b.entries[i] = beatEntry6(i)
	}
	return b.entries[i]
}

func (b *beatState) notePingSent(i int, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pingedAt[i] = now
}

func (b *beatState) noteBeatReported(i int, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lastReportedAt = now
	if i < len(b.pingedAt) && !b.pingedAt[i].IsZero() {
		b.lastReportDelay = now.Sub(b.pingedAt[i])
	}
}

// noteError records err, unless an earlier error is pending.
func (b *beatState) noteError(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.firstErr == nil {
		b.firstErr = err
	}
}

// takeError returns and clears the pending error.
func (b *beatState) takeError() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	err := b.firstErr
	b.firstErr = nil
	return err
}

func (b *beatState) lastReport() (time.Time, time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.lastReportedAt, b.lastReportDelay
}

// runBeats makes the tap beats until ctx ends. At each tick it sends a packet (a ping) on the
// dummy connection injected a second ago, deletes that entry, and injects another. The kernel
// makes its record while it sends the ping, so the deletion cannot overtake it. Each beat thus
// proves that injection works, and few entries exist at a time. runBeats must not block on
// anything else, because captured records stay in the kernel's buffer until the next beat.
func (t *Tap) runBeats(ctx context.Context) {
	b := t.beats
	for i := range b.entriesAhead {
		b.renewEntry(i)
	}
	_, _, err := t.injector.inject(b.entries[:b.entriesAhead])
	b.noteError(err)
	tick := time.NewTicker(time.Second / time.Duration(t.cfg.BeatRate))
	defer tick.Stop()
	turn := make([]conntable.Connection, 2)
	for i := 0; ; i = (i + 1) % len(b.entries) {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		b.notePingSent(i, time.Now())
		err := t.beatPinger.ping(&b.entries[i])
		turn[0] = deletionRecord(&b.entries[i])
		turn[1] = b.renewEntry((i + b.entriesAhead) % len(b.entries))
		_, _, ierr := t.injector.inject(turn)
		b.noteError(errors.Join(err, ierr))
	}
}

// deleteBeatEntries deletes the tap beats' dummy connections from the kernel's table.
func (t *Tap) deleteBeatEntries() {
	gone := make([]conntable.Connection, len(t.beats.entries))
	for i := range gone {
		gone[i] = deletionRecord(&t.beats.entries[i])
	}
	_, _, err := t.injector.inject(gone)
	if err == nil {
		err = t.injector.waitUntilProcessed(context.Background())
	}
	if err != nil {
		t.log.Debug("heartbeat entries are left to expire", "err", err)
	}
}
