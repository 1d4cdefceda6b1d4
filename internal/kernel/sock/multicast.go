package sock

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"

	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"
)

// MulticastConfig has a socket's options. The zero value is valid.
type MulticastConfig struct {
	// Device is the interface to bind to, or "" for any.
	Device string
	// ReceiveBufferSize is the size of the receive buffer in bytes, which the kernel doubles. 0 keeps the
	// system's default.
	ReceiveBufferSize int
	// DontFragment makes the kernel refuse datagrams that exceed the path's MTU.
	DontFragment bool
}

// ListenMulticast opens a UDP socket for a group of nodes on one link, over IPv4 or IPv6. The
// socket receives only datagrams for its own address or its own group, and only on cfg.Device
// if that is set. It is bound to exactly addr, even if that is a group; net.ListenPacket would
// bind to all addresses. A buffer above net.core.rmem_max needs CAP_NET_ADMIN. A port in use
// gives unix.EADDRINUSE.
func ListenMulticast(addr netip.AddrPort, cfg MulticastConfig) (*net.UDPConn, error) {
	v6 := addr.Addr().Is6()
	family := unix.AF_INET
	if v6 {
		family = unix.AF_INET6
	}
	fd, err := unix.Socket(family, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("UDP socket: %w", err)
	}
	f := os.NewFile(uintptr(fd), "udp")
	// FilePacketConn duplicates the descriptor.
	defer f.Close()
	for _, o := range cfg.socketOptions(v6) {
		if err := unix.SetsockoptInt(fd, o.level, o.opt, o.value); err != nil {
			return nil, fmt.Errorf("UDP socket: %s: %w", o.name, err)
		}
	}
	if cfg.ReceiveBufferSize > 0 {
		if err := SetReceiveBuffer(fd, cfg.ReceiveBufferSize); err != nil {
			return nil, fmt.Errorf("UDP socket: receive buffer: %w", err)
		}
	}
	if cfg.Device != "" {
		if err := unix.BindToDevice(fd, cfg.Device); err != nil {
			return nil, fmt.Errorf("UDP socket: bind to interface %s: %w", cfg.Device, err)
		}
	}
	sa, err := sockaddr(addr)
	if err != nil {
		return nil, err
	}
	if err := unix.Bind(fd, sa); err != nil {
		return nil, fmt.Errorf("listen on UDP %v: %w", addr, err)
	}
	c, err := net.FilePacketConn(f)
	if err != nil {
		return nil, fmt.Errorf("UDP socket: %w", err)
	}
	return c.(*net.UDPConn), nil
}

type socketOption struct {
	name              string
	level, opt, value int
}

// socketOptions returns the options to set. They restrict the socket to the groups that it
// joined itself. By default a socket receives every group joined on this machine
// (IP_MULTICAST_ALL in ip(7)).
func (cfg *MulticastConfig) socketOptions(v6 bool) []socketOption {
	out := []socketOption{{"IP_MULTICAST_ALL", unix.IPPROTO_IP, unix.IP_MULTICAST_ALL, 0}}
	dontFragment := socketOption{"IP_MTU_DISCOVER", unix.IPPROTO_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_DO}
	if v6 {
		out = []socketOption{
			{"IPV6_V6ONLY", unix.IPPROTO_IPV6, unix.IPV6_V6ONLY, 1},
			{"IPV6_MULTICAST_ALL", unix.IPPROTO_IPV6, unix.IPV6_MULTICAST_ALL, 0},
		}
		dontFragment = socketOption{"IPV6_MTU_DISCOVER", unix.IPPROTO_IPV6, unix.IPV6_MTU_DISCOVER, unix.IPV6_PMTUDISC_DO}
	}
	if cfg.DontFragment {
		out = append(out, dontFragment)
	}
	return out
}

func sockaddr(at netip.AddrPort) (unix.Sockaddr, error) {
	if at.Addr().Is4() {
		return &unix.SockaddrInet4{Port: int(at.Port()), Addr: at.Addr().As4()}, nil
	}
	sa := &unix.SockaddrInet6{Port: int(at.Port()), Addr: at.Addr().As16()}
	if zone := at.Addr().Zone(); zone != "" {
		ifi, err := net.InterfaceByName(zone)
		if err != nil {
			return nil, fmt.Errorf("interface %s: %w", zone, err)
		}
		sa.ZoneId = uint32(ifi.Index)
	}
	return sa, nil
}

// A BatchConn reads and writes several datagrams with one system call: an
// ipv4.PacketConn or an ipv6.PacketConn.
type BatchConn interface {
	ReadBatch(ms []ipv4.Message, flags int) (int, error)
	WriteBatch(ms []ipv4.Message, flags int) (int, error)
	JoinGroup(ifi *net.Interface, group net.Addr) error
	SetMulticastInterface(ifi *net.Interface) error
	SetMulticastLoopback(on bool) error
}

// NewBatchConn wraps a socket of ListenMulticast. v6 is true if the socket's address is IPv6.
func NewBatchConn(c *net.UDPConn, v6 bool) BatchConn {
	if v6 {
		return ipv6.NewPacketConn(c)
	}
	return ipv4.NewPacketConn(c)
}

// RestrictMulticastToLink makes c's multicast leave by ifi and stay on that link: the hop limit is 1, and
// loopback is off.
func RestrictMulticastToLink(c BatchConn, ifi *net.Interface) error {
	var hops error
	switch c := c.(type) {
	case *ipv4.PacketConn:
		hops = c.SetMulticastTTL(1)
	case *ipv6.PacketConn:
		hops = c.SetMulticastHopLimit(1)
	}
	return errors.Join(hops, c.SetMulticastInterface(ifi), c.SetMulticastLoopback(false))
}
