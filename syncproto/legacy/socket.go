package legacy

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"

	"golang.org/x/net/ipv4"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"saru/internal/config"
	"saru/internal/sock"
)

const (
	receiveBuffer = 8 << 20 // bytes asked of the kernel, which doubles it
	// The size of the IP and UDP headers, in bytes.
	ipUDPHeaders   = 20 + 8
	ipv6UDPHeaders = 40 + 8
)

// sockets are a Link's, on the interface as it is now.
type sockets struct {
	ifi   *net.Interface
	in    []*net.UDPConn // one for each port
	outc  *net.UDPConn
	out   sock.BatchConn // of outc
	group *net.UDPAddr
	room  int // for a message that is not fragmented, in bytes
}

// openSockets listens on consecutive ports of the group, and sends to the first.
func openSockets(ifi *net.Interface, group netip.AddrPort, ports int) (*sockets, error) {
	// No zone is needed: the sockets are bound to the interface.
	s := &sockets{ifi: ifi, group: net.UDPAddrFromAddrPort(group), room: max(576, ifi.MTU) - ipUDPHeaders}
	if group.Addr().Is6() {
		s.room = max(1280, ifi.MTU) - ipv6UDPHeaders
	}
	if err := s.open(group, ports); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

func (s *sockets) open(group netip.AddrPort, ports int) (err error) {
	v6, any := group.Addr().Is6(), netip.IPv4Unspecified()
	if v6 {
		any = netip.IPv6Unspecified()
	}
	if s.outc, err = s.listen(netip.AddrPortFrom(any, 0)); err != nil {
		return err
	}
	s.out = sock.NewBatchConn(s.outc, v6)
	failed := sock.SendOnLink(s.out, s.ifi)
	for i := range uint16(ports) {
		c, err := s.listen(netip.AddrPortFrom(group.Addr(), group.Port()+i))
		if err != nil {
			return err
		}
		s.in = append(s.in, c)
		failed = errors.Join(failed, sock.NewBatchConn(c, v6).JoinGroup(s.ifi, s.group))
	}
	if failed != nil {
		return fmt.Errorf("legacy.interface = %q: cannot do multicast to %v: %w; use the interface of the directors' sync daemons", s.ifi.Name, group, failed)
	}
	return nil
}

// listen binds to exactly at on the interface. The kernel's backup thread of
// the tap may have the same address and port on another interface.
func (s *sockets) listen(at netip.AddrPort) (*net.UDPConn, error) {
	c, err := sock.ListenMulticast(at, sock.MulticastConfig{Device: s.ifi.Name, Buffer: receiveBuffer})
	switch {
	case errors.Is(err, unix.EADDRINUSE):
		return nil, config.ListenErrorf(err, "legacy.group: UDP %v on %s: %w; stop the program that uses it ('ipvsadm --stop-daemon backup', or lvs_sync_daemon in keepalived.conf)", at, s.ifi.Name, err)
	case err != nil:
		return nil, fmt.Errorf("legacy sync: %w", err)
	}
	return c, nil
}

func (s *sockets) Close() error {
	var errs []error
	if s.outc != nil {
		errs = append(errs, s.outc.Close())
	}
	for _, c := range s.in {
		errs = append(errs, c.Close())
	}
	return errors.Join(errs...)
}

// interrupt makes receive return.
func (s *sockets) interrupt() {
	for _, c := range s.in {
		c.SetReadDeadline(time.Unix(1, 0))
	}
}

// receive hands on datagrams, one at a time, until reading fails or is
// interrupted.
func (s *sockets) receive(deliver func([]byte)) error {
	var one sync.Mutex
	var g errgroup.Group
	for _, c := range s.in {
		g.Go(func() error {
			defer s.interrupt() // one that fails ends all
			return s.receiveOn(c, func(ms []ipv4.Message) {
				one.Lock()
				defer one.Unlock()
				for i := range ms {
					deliver(ms[i].Buffers[0][:ms[i].N])
				}
			})
		})
	}
	return g.Wait()
}

func (s *sockets) receiveOn(c *net.UDPConn, deliver func([]ipv4.Message)) error {
	in := sock.NewBatchConn(c, s.group.IP.To4() == nil)
	ms := make([]ipv4.Message, max(1, receiveBatch/len(s.in)))
	for i := range ms {
		ms[i].Buffers = [][]byte{make([]byte, maxMessage)}
	}
	for {
		n, err := in.ReadBatch(ms, 0)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("receive: %w", err)
		}
		deliver(ms[:n])
	}
}
