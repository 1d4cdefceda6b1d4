package ipvs

import (
	"errors"
	"fmt"
	"net/netip"

	"golang.org/x/sys/unix"
)

// receipts counts the injected datagrams that have reached their group's sockets.
type receipts interface {
	take() int // those since the last call; does not wait
	close() error
}

// A witness is a second socket on the backup thread's group and port on lo,
// connected to the injector. The kernel delivers each datagram to both sockets in
// one step (net/ipv4/udp.c, __udp4_lib_mcast_deliver). Its buffer holds as much as
// may wait for the backup thread.
type witness int

func newWitness(local netip.AddrPort, injector int) (witness, error) {
	from, err := unix.Getsockname(injector)
	if err != nil {
		return -1, fmt.Errorf("witness: %w", err)
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return -1, fmt.Errorf("witness: %w", err)
	}
	err = errors.Join(
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1), // the backup thread has it too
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
	return witness(fd), nil
}

func (w witness) take() (n int) {
	var first [1]byte
	for {
		if _, err := unix.Read(int(w), first[:]); err != nil {
			return n
		}
		n++
	}
}

func (w witness) close() error { return unix.Close(int(w)) }
