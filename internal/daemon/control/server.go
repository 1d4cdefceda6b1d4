package control

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/config"
)

// maxClients bounds the connections to a daemon's socket.
const maxClients = 256

// Listen creates the socket at path for the daemon called name. It replaces a stale
// socket. A running daemon's socket, or any other file, is bad input.
func Listen(name, path string, h http.Handler) (*Server, error) {
	invalid := func(err error) error {
		return config.Invalidf("control socket %q: %v; name another with control.socket", path, err)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return nil, invalid(err)
	}
	errTaken := config.Invalidf("control socket %q: another %s answers there; stop it first, or name another socket with control.socket", path, name)
	lock, err := lockFile(path + ".lock")
	if errors.Is(err, unix.EWOULDBLOCK) {
		return nil, errTaken
	}
	if err != nil {
		return nil, invalid(err)
	}
	// A daemon of an older release listens without holding the lock.
	if c, err := net.DialTimeout("unix", path, time.Second); err == nil {
		c.Close()
		lock.Close()
		return nil, errTaken
	}
	err = removeStaleSocket(path)
	var ln net.Listener
	if err == nil {
		ln, err = listenOwnerOnly(path)
	}
	if err != nil {
		lock.Close()
		return nil, invalid(err)
	}
	return NewServer("control socket", lockedListener{ln, lock}, h, Limits{MaxConns: maxClients}), nil
}

// lockFile locks the file at path until it is closed. The lock keeps two starting
// daemons from both replacing a stale socket. The file is never removed: the next
// daemon would lock a different one.
func lockFile(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// A lockedListener is a control socket together with the lock file that keeps a second daemon
// out. Close removes the socket first, and then releases the lock.
type lockedListener struct {
	net.Listener
	lock *os.File
}

func (l lockedListener) Close() error {
	defer l.lock.Close()
	return l.Listener.Close()
}

// removeStaleSocket removes a killed daemon's socket, but no other kind of file.
func removeStaleSocket(path string) error {
	st, err := os.Lstat(path)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return nil
	case err != nil:
		return err
	case st.Mode().Type() != os.ModeSocket:
		return errors.New("the file exists and is no socket")
	}
	return os.Remove(path)
}

// listenOwnerOnly creates a socket that is never open to other users. Linux gives the
// file the descriptor's mode (unix_bind_bsd in net/unix/af_unix.c).
func listenOwnerOnly(path string) (net.Listener, error) {
	private := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) (err error) {
		cerr := c.Control(func(fd uintptr) { err = unix.Fchmod(int(fd), 0o600) })
		return errors.Join(cerr, err)
	}}
	return private.Listen(context.Background(), "unix", path)
}

// WriteJSON writes v as an indented JSON response.
func WriteJSON(w http.ResponseWriter, v any) {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Write(append(b, '\n'))
}
