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
	"saru/internal/kernel/sock"
)

const (
	// receiveBufferSize is the size requested from the kernel, in bytes. The kernel doubles it.
	receiveBufferSize = 8 << 20
	// The size of the IP and UDP headers, in bytes.
	ipv4UDPHeaderSize = 20 + 8
	ipv6UDPHeaderSize = 40 + 8
)

// sockets are a Link's UDP sockets. They are opened again whenever the interface is created
// again.
type sockets struct {
	ifi *net.Interface
	// receivers has one socket for each port.
	receivers []*net.UDPConn
	sender    *net.UDPConn
	// batchWriter sends on sender.
	batchWriter sock.BatchConn
	group       *net.UDPAddr
	// maxPayload is the size of the largest message that is not fragmented, in bytes.
	maxPayload int
}

// openSockets listens on consecutive ports of the group, and sends to the first.
func openSockets(ifi *net.Interface, group netip.AddrPort, ports int) (*sockets, error) {
	// No zone is needed: the sockets are bound to the interface.
	s := &sockets{ifi: ifi, group: net.UDPAddrFromAddrPort(group), maxPayload: max(576, ifi.MTU) - ipv4UDPHeaderSize}
	if group.Addr().Is6() {
		s.maxPayload = max(1280, ifi.MTU) - ipv6UDPHeaderSize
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
	if s.sender, err = s.listen(netip.AddrPortFrom(any, 0)); err != nil {
		return err
	}
	s.batchWriter = sock.NewBatchConn(s.sender, v6)
	failed := sock.RestrictMulticastToLink(s.batchWriter, s.ifi)
	for i := range uint16(ports) {
		c, err := s.listen(netip.AddrPortFrom(group.Addr(), group.Port()+i))
		if err != nil {
			return err
		}
		s.receivers = append(s.receivers, c)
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
	c, err := sock.ListenMulticast(at, sock.MulticastConfig{Device: s.ifi.Name, ReceiveBufferSize: receiveBufferSize})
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
	if s.sender != nil {
		errs = append(errs, s.sender.Close())
	}
	for _, c := range s.receivers {
		errs = append(errs, c.Close())
	}
	return errors.Join(errs...)
}

// interrupt makes receive return.
func (s *sockets) interrupt() {
	for _, c := range s.receivers {
		c.SetReadDeadline(time.Unix(1, 0))
	}
}

// receive delivers datagrams, one at a time, until reading fails or is interrupted.
func (s *sockets) receive(deliver func([]byte)) error {
	var deliverMu sync.Mutex
	var g errgroup.Group
	for _, c := range s.receivers {
		g.Go(func() error {
			// A reader that fails ends all others.
			defer s.interrupt()
			return s.receiveOn(c, func(ms []ipv4.Message) {
				deliverMu.Lock()
				defer deliverMu.Unlock()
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
	ms := make([]ipv4.Message, max(1, receiveBatchSize/len(s.receivers)))
	for i := range ms {
		ms[i].Buffers = [][]byte{make([]byte, maxMessageSize)}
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
