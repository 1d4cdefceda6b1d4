package compare

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"saru/conntable"
)

// A connection is a TCP connection of the client.
type connection struct {
	key conntable.Key
	// openedAt is when its SYN was sent.
	openedAt time.Time
	sock     *os.File
}

// openConnection sends a SYN. It must be called on a thread in the client's namespace. A
// connection to openPort sends data as soon as it is established.
func openConnection(k conntable.Key) (*connection, error) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	c := &connection{key: k, sock: os.NewFile(uintptr(fd), "connection")}
	err = errors.Join(
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1),
		// Close with a reset, so that neither side keeps any state.
		unix.SetsockoptLinger(fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1}),
		unix.Bind(fd, &unix.SockaddrInet4{Addr: k.Client.Addr().As4(), Port: int(k.Client.Port())}),
	)
	if err != nil {
		return nil, errors.Join(err, c.sock.Close())
	}
	c.openedAt = time.Now()
	err = unix.Connect(fd, &unix.SockaddrInet4{Addr: k.Virtual.Addr().As4(), Port: int(k.Virtual.Port())})
	if err != nil && !errors.Is(err, unix.EINPROGRESS) {
		return nil, errors.Join(fmt.Errorf("connect %v to %v: %w", k.Client, k.Virtual, err), c.sock.Close())
	}
	if k.Virtual.Port() == openPort {
		go c.exchangeByte()
	}
	return c, nil
}

// exchangeByte waits for the end of the handshake, sends a byte and reads one.
func (c *connection) exchangeByte() {
	raw, err := c.sock.SyscallConn()
	if err != nil {
		return
	}
	err = raw.Write(func(fd uintptr) bool {
		_, err := unix.Getpeername(int(fd))
		return err == nil
	})
	if err != nil {
		// The connection was closed before it was established.
		return
	}
	b := []byte("x")
	if _, err := c.sock.Write(b); err == nil {
		_, _ = c.sock.Read(b)
	}
}

func (c *connection) close() { c.sock.Close() }

// openAtRate opens rate connections a second, and passes each to take. It stops when ctx ends,
// or after n connections unless n is 0. Unless silentEvery is 0, every silentEvery-th
// connection stays half open.
func (s *site) openAtRate(ctx context.Context, rate, n, silentEvery int, take func(*connection)) error {
	return s.client.Do(func() error {
		tick := time.NewTicker(time.Second / time.Duration(rate))
		defer tick.Stop()
		for i := 1; n == 0 || i <= n; i++ {
			select {
			case <-ctx.Done():
				return nil
			case <-tick.C:
			}
			port := uint16(openPort)
			if silentEvery > 0 && i%silentEvery == 0 {
				port = silentPort
			}
			c, err := openConnection(s.nextKey(port))
			if err != nil {
				return err
			}
			take(c)
		}
		return nil
	})
}
