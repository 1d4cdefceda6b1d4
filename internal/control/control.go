// Package control is a daemon's local control interface: HTTP with JSON over a Unix
// socket.
//
// What must hold: only root and the daemon's own user reach the socket (mode
// 0600); a second daemon never takes the socket of a living one; the socket
// is gone after a clean stop.
package control

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/config"
	"saru/internal/web"
)

const (
	// maxAnswer bounds the size of an answer, in bytes.
	maxAnswer = 1 << 30
	// maxClients bounds the connections to a daemon's socket.
	maxClients = 256
)

// Listen creates the socket at path for the daemon called name. It replaces a stale
// socket. A running daemon's socket, or any other file, is bad input.
func Listen(name, path string, h http.Handler) (*web.Server, error) {
	bad := func(err error) error {
		return config.Invalidf("control socket %q: %v; name another with control.socket", path, err)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return nil, bad(err)
	}
	another := config.Invalidf("control socket %q: another %s answers there; stop it first, or name another socket with control.socket", path, name)
	lock, err := lockFile(path + ".lock")
	if errors.Is(err, unix.EWOULDBLOCK) {
		return nil, another
	}
	if err != nil {
		return nil, bad(err)
	}
	if c, err := net.DialTimeout("unix", path, time.Second); err == nil { // of a release without the lock
		c.Close()
		lock.Close()
		return nil, another
	}
	err = removeStale(path)
	var ln net.Listener
	if err == nil {
		ln, err = listenPrivate(path)
	}
	if err != nil {
		lock.Close()
		return nil, bad(err)
	}
	return web.NewServer("control socket", locked{ln, lock}, h, web.Limits{MaxConns: maxClients}), nil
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

// A locked listener releases its lock after its socket is removed.
type locked struct {
	net.Listener
	lock *os.File
}

func (l locked) Close() error {
	defer l.lock.Close()
	return l.Listener.Close()
}

// removeStale removes a killed daemon's socket, but no other kind of file.
func removeStale(path string) error {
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

// listenPrivate creates a socket that is never open to other users. Linux gives the
// file the descriptor's mode (unix_bind_bsd in net/unix/af_unix.c).
func listenPrivate(path string) (net.Listener, error) {
	private := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) (err error) {
		cerr := c.Control(func(fd uintptr) { err = unix.Fchmod(int(fd), 0o600) })
		return errors.Join(cerr, err)
	}}
	return private.Listen(context.Background(), "unix", path)
}

// WriteJSON writes v as the indented JSON answer to a request.
func WriteJSON(w http.ResponseWriter, v any) {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Write(append(b, '\n'))
}

// A Client asks the daemon behind one socket.
type Client struct {
	path string
	http *http.Client
}

// NewClient returns a Client of the daemon whose socket is at path.
func NewClient(path string) *Client {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, "unix", path)
	}
	return &Client{path, &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}}
}

// ErrNotRunning says that no daemon answers on the socket.
var ErrNotRunning = errors.New("no daemon answers")

// Get asks for resource ("/status") and decodes the answer into v.
func (c *Client) Get(ctx context.Context, resource string, v any) error {
	body, err := c.Do(ctx, http.MethodGet, resource, nil)
	if err != nil {
		return err
	}
	defer body.Close()
	return json.NewDecoder(io.LimitReader(body, maxAnswer)).Decode(v)
}

// Post sends v as JSON to resource, and decodes the answer into out unless
// out is nil.
func (c *Client) Post(ctx context.Context, resource string, v, out any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	body, err := c.Do(ctx, http.MethodPost, resource, bytes.NewReader(b))
	if err != nil {
		return err
	}
	defer body.Close()
	if out == nil {
		return nil
	}
	return json.NewDecoder(io.LimitReader(body, maxAnswer)).Decode(out)
}

// Do makes one request and returns the answer's body, which the caller
// closes. An answer that is not 2xx is an error with the daemon's own words.
func (c *Client) Do(ctx context.Context, method, resource string, in io.Reader) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://control"+resource, in)
	if err != nil {
		return nil, err
	}
	resp, err := c.http.Do(req)
	switch {
	case errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, os.ErrNotExist):
		return nil, fmt.Errorf("%w on %s: is it running, and with this control.socket?", ErrNotRunning, c.path)
	case errors.Is(err, os.ErrPermission):
		return nil, fmt.Errorf("%s: only root may ask the daemon: %w", c.path, os.ErrPermission)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", c.path, err)
	}
	if resp.StatusCode/100 != 2 {
		defer resp.Body.Close()
		b, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<16))
		return nil, &refusal{resp.StatusCode, strings.TrimSpace(string(b))}
	}
	return resp.Body, nil
}
