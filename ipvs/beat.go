package ipvs

import (
	"errors"
	"fmt"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"saru/conntable"
	"saru/syncproto/kernelsync"
)

const (
	// beatPort is both ends' UDP port of every heartbeat entry.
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
	// beatAddr is the virtual address and the real server of all of them.
	beatAddr = netip.MustParseAddr("127.81.255.254")

	// The same for IPv6, which has only one loopback address. No interface has an address
	// of beatNet6, and nothing is sent to it.
	beatNet6  = netip.MustParsePrefix("fd73:796e:6364::/113")
	beatAddr6 = netip.IPv6Loopback()
)

// IsBeat says whether c is one of a Tap's heartbeat entries, which no audit
// and no peer should see.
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

// beatIndex is the inverse of beatEntry, for c with IsBeat.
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
	sockets map[netip.Addr]int // by virtual address, opened at first use: IPv6 may be off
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
		err = unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_FREEBIND, 1) // to send from beatNet6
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
