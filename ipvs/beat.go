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
	"saru/syncproto/kernelsync"
)

const (
	// beatPort is the UDP port at both ends of every heartbeat entry.
	beatPort = 8849
	// beatTimeout is the injected timeout of an entry. A ping replaces it with the
	// kernel's UDP timeout.
	beatTimeout = 60 * time.Second
	// maxBeats bounds the entries: one per address of 127.81.0.0/17.
	maxBeats = 1 << 15
)

var (
	// beatNet holds the clients of the heartbeat entries.
	beatNet = netip.MustParsePrefix("127.81.0.0/17")
	// beatAddr is the virtual address and the real server of all heartbeat entries.
	beatAddr = netip.MustParseAddr("127.81.255.254")

	// beatNet6 and beatAddr6 are the equivalents for IPv6, which has only one loopback
	// address. No interface has an address of beatNet6, and nothing is sent to it.
	beatNet6  = netip.MustParsePrefix("fd73:796e:6364::/113")
	beatAddr6 = netip.IPv6Loopback()
)

// IsBeat reports whether c is one of a Tap's heartbeat entries, which neither an audit nor a
// peer should see.
func IsBeat(c *conntable.Connection) bool {
	return c.Protocol == kernelsync.ProtoUDP && c.Virtual.Port() == beatPort &&
		(c.Virtual.Addr() == beatAddr && beatNet.Contains(c.Client.Addr()) ||
			c.Virtual.Addr() == beatAddr6 && beatNet6.Contains(c.Client.Addr()))
}

// beatEntry returns the heartbeat's entry number i.
func beatEntry(i int) conntable.Connection {
	base := beatNet.Addr().As4()
	client := netip.AddrFrom4([4]byte{base[0], base[1], byte(i >> 8), byte(i)})
	c := conntable.Connection{
		Dest:    netip.AddrPortFrom(beatAddr, beatPort),
		Flags:   conntable.FlagFwdLocal,
		Timeout: beatTimeout,
	}
	c.Client = netip.AddrPortFrom(client, beatPort)
	c.Virtual = netip.AddrPortFrom(beatAddr, beatPort)
	c.Protocol = kernelsync.ProtoUDP
	return c
}

// beatEntry6 is beatEntry for IPv6.
func beatEntry6(i int) conntable.Connection {
	client := beatNet6.Addr().As16()
	client[14], client[15] = byte(i>>8), byte(i)
	c := beatEntry(i)
	c.Client = netip.AddrPortFrom(netip.AddrFrom16(client), beatPort)
	c.Virtual = netip.AddrPortFrom(beatAddr6, beatPort)
	c.Dest = c.Virtual
	return c
}

// beatIndex is the inverse of beatEntry. c must be a heartbeat entry.
func beatIndex(c *conntable.Connection) int {
	a := c.Client.Addr().As16()
	return int(a[14])<<8 | int(a[15])
}

// beatCount returns how many entries the heartbeat must cycle through. The kernel
// reports an entry at a packet only if the last report is a refresh period old
// (ip_vs_sync.c, ip_vs_sync_conn_needed). A quarter is added for early ticks.
func beatCount(rate int, refresh time.Duration) int {
	n := int(float64(rate)*refresh.Seconds()*1.25) + 1
	return min(max(n, 2), maxBeats)
}

// A pinger sends the heartbeat's packets from an entry's client to its virtual
// address. The entry forwards to this machine, so the same socket receives them.
type pinger struct {
	// sockets has one socket for each virtual address. It is opened at first use, because IPv6
	// may be off.
	sockets map[netip.Addr]int
	buf     [16]byte
}

func newPinger() (*pinger, error) {
	p := &pinger{sockets: map[netip.Addr]int{}}
	_, err := p.socket(beatAddr)
	return p, err
}

func beatSockaddr(a netip.Addr) unix.Sockaddr {
	if a.Is4() {
		return &unix.SockaddrInet4{Addr: a.As4(), Port: beatPort}
	}
	return &unix.SockaddrInet6{Addr: a.As16(), Port: beatPort}
}

func (p *pinger) socket(at netip.Addr) (int, error) {
	if fd, ok := p.sockets[at]; ok {
		return fd, nil
	}
	family := unix.AF_INET6
	if at.Is4() {
		family = unix.AF_INET
	}
	fd, err := unix.Socket(family, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return -1, fmt.Errorf("heartbeat socket: %w", err)
	}
	if err = unix.Bind(fd, beatSockaddr(at)); err == nil && at.Is6() {
		// This option allows sending from beatNet6.
		err = unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_FREEBIND, 1)
	}
	if err != nil {
		unix.Close(fd)
		return -1, fmt.Errorf("heartbeat socket on %v port %d: %w", at, beatPort, err)
	}
	p.sockets[at] = fd
	return fd, nil
}

// ping discards earlier pings from the socket, and sends one from entry's client.
func (p *pinger) ping(entry *conntable.Connection) error {
	from, to := entry.Client.Addr(), entry.Virtual.Addr()
	fd, err := p.socket(to)
	if err != nil {
		return err
	}
	for err == nil || errors.Is(err, unix.EINTR) {
		_, _, err = unix.Recvfrom(fd, p.buf[:], unix.MSG_DONTWAIT)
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

func (p *pinger) close() (err error) {
	for _, fd := range p.sockets {
		err = errors.Join(err, unix.Close(fd))
	}
	return err
}

// A beatState holds the heartbeat's entries, when each was pinged, and when the last record
// came back.
type beatState struct {
	entries []conntable.Connection
	// lead is the number of entries that are injected before their ping.
	lead int
	// useIPv6 selects the address family of new entries.
	useIPv6 atomic.Bool

	mu           sync.Mutex
	pingedAt     []time.Time
	lastReturnAt time.Time
	delay        time.Duration
	// err is the first error since the last call of takeError.
	err error
}

func newBeatState(rate int, refresh time.Duration) *beatState {
	n := beatCount(rate, refresh)
	b := &beatState{entries: make([]conntable.Connection, n), pingedAt: make([]time.Time, n)}
	for i := range b.entries {
		b.entries[i] = beatEntry(i)
	}
	b.lead = min(max(1, int(float64(rate)*injectLead.Seconds())), n-1)
	return b
}

// renewEntry rebuilds entry i in the present address family, and returns it. Only
// Tap.runHeartbeat calls it.
func (b *beatState) renewEntry(i int) conntable.Connection {
	b.entries[i] = beatEntry(i)
	if b.useIPv6.Load() {
		b.entries[i] = beatEntry6(i)
	}
	return b.entries[i]
}

func (b *beatState) notePing(i int, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pingedAt[i] = now
}

func (b *beatState) noteReturn(i int, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lastReturnAt = now
	if i < len(b.pingedAt) && !b.pingedAt[i].IsZero() {
		b.delay = now.Sub(b.pingedAt[i])
	}
}

// noteError records err, unless an earlier error is pending.
func (b *beatState) noteError(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.err == nil {
		b.err = err
	}
}

// takeError returns and clears the pending error.
func (b *beatState) takeError() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	err := b.err
	b.err = nil
	return err
}

func (b *beatState) lastReturn() (time.Time, time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.lastReturnAt, b.delay
}

// runHeartbeat sends the heartbeat. At each tick it pings the entry injected a second ago,
// deletes it, and injects another. The kernel makes the record while it sends the ping, so the
// deletion cannot overtake it. Each beat thus proves an injection, and few entries exist at a
// time. runHeartbeat must not block on anything else, because captured records wait for it.
func (t *Tap) runHeartbeat(ctx context.Context) {
	b := t.beats
	for i := range b.lead {
		b.renewEntry(i)
	}
	_, _, err := t.injector.inject(b.entries[:b.lead])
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
		b.notePing(i, time.Now())
		err := t.pinger.ping(&b.entries[i])
		turn[0] = deletionRecord(&b.entries[i])
		turn[1] = b.renewEntry((i + b.lead) % len(b.entries))
		_, _, ierr := t.injector.inject(turn)
		b.noteError(errors.Join(err, ierr))
	}
}

// deleteBeatEntries deletes the heartbeat's entries from the kernel's table.
func (t *Tap) deleteBeatEntries() {
	gone := make([]conntable.Connection, len(t.beats.entries))
	for i := range gone {
		gone[i] = deletionRecord(&t.beats.entries[i])
	}
	_, _, err := t.injector.inject(gone)
	if err == nil {
		err = t.injector.settle(context.Background())
	}
	if err != nil {
		t.log.Debug("heartbeat entries are left to expire", "err", err)
	}
}
