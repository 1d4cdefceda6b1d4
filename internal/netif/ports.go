package netif

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"

	"golang.org/x/sys/unix"

	"saru/internal/config"
	"saru/internal/kernel/nl"
)

// A Port is one of a daemon's ports.
type Port struct {
	protocol byte
	at       netip.AddrPort
}

func (p Port) String() string {
	if p.protocol == unix.IPPROTO_TCP {
		return fmt.Sprint("TCP port ", p.at.Port())
	}
	return fmt.Sprint("UDP port ", p.at.Port())
}

// FindTakenPort tries a TCP port, and so many UDP ports from the same number on. It returns the first
// that is in use. Call it only while the daemon cannot be about to bind them.
func FindTakenPort(at netip.AddrPort, udpPorts uint16) (_ Port, found bool) {
	if !at.IsValid() {
		return Port{}, false
	}
	p := Port{unix.IPPROTO_TCP, at}
	for i := uint16(0); !p.isTaken(); i++ {
		if i == udpPorts {
			return Port{}, false
		}
		p = Port{unix.IPPROTO_UDP, netip.AddrPortFrom(at.Addr(), at.Port()+i)}
	}
	return p, true
}

// RequireNoOutgoingConn returns an error of config.NotReadyf if FindTakenPort finds a port that the
// kernel has given to a connection. That will end by itself, unlike a server at the port.
func RequireNoOutgoingConn(at netip.AddrPort, udpPorts uint16) error {
	if p, found := FindTakenPort(at, udpPorts); found && p.hasOnlyConns() {
		return config.NotReadyf("an outgoing connection has %v ('ss -tuanp sport = :%d' names it); "+
			"to prevent that, add the port to the sysctl net.ipv4.ip_local_reserved_ports", p, p.at.Port())
	}
	return nil
}

// isTaken binds a socket for a moment. It does not listen, so no peer can connect to it.
func (p Port) isTaken() bool {
	family, socketType := unix.AF_INET6, unix.SOCK_DGRAM
	var at unix.Sockaddr = &unix.SockaddrInet6{Addr: p.at.Addr().As16(), Port: int(p.at.Port())}
	if p.at.Addr().Is4() {
		family = unix.AF_INET
		at = &unix.SockaddrInet4{Addr: p.at.Addr().As4(), Port: int(p.at.Port())}
	}
	if p.protocol == unix.IPPROTO_TCP {
		socketType = unix.SOCK_STREAM
	}
	fd, err := unix.Socket(family, socketType|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	// The closed connections of a stopped daemon must not count.
	if socketType == unix.SOCK_STREAM && unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1) != nil {
		return false
	}
	return errors.Is(unix.Bind(fd, at), unix.EADDRINUSE)
}

// hasOnlyConns reports whether the kernel lists sockets at the port, and all have a remote end.
func (p Port) hasOnlyConns() bool {
	// These describe struct inet_diag_req_v2 and struct inet_diag_msg: see sock_diag(7).
	const requestSize, statesOffset, localPortOffset, remotePortOffset = 56, 4, 8, 6
	var hasConn, hasServer bool
	for _, family := range []byte{unix.AF_INET, unix.AF_INET6} {
		request := make([]byte, requestSize)
		request[0], request[1] = family, p.protocol
		binary.NativeEndian.PutUint32(request[statesOffset:], 1<<unix.BPF_TCP_NEW_SYN_RECV-1)
		binary.BigEndian.PutUint16(request[localPortOffset:], p.at.Port())
		// After a failure the daemon reports the port as it would a server's.
		_ = nl.Dump(unix.NETLINK_SOCK_DIAG, unix.SOCK_DIAG_BY_FAMILY, request, func(m []byte) {
			if binary.BigEndian.Uint16(m[remotePortOffset:]) == 0 {
				hasServer = true
			} else {
				hasConn = true
			}
		})
	}
	return hasConn && !hasServer
}
