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
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"saru/internal/config"
)

// maxResponseSize bounds the size of a response, in bytes.
const maxResponseSize = 1 << 30

// A Client sends requests to the daemon behind one control socket.
type Client struct {
	// NotRunningAdvice ends the error that says that no daemon answers.
	NotRunningAdvice string

	socketPath string
	http       *http.Client
}

// NewClient returns a Client of the daemon whose socket is at path.
func NewClient(path string) *Client {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, "unix", path)
	}
	return &Client{
		socketPath: path, http: &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}},
		NotRunningAdvice: "is it running, and with this control.socket?",
	}
}

// NewPollingClient is like NewClient, but keeps its connection between requests, which spares both
// daemons most of a poll's cost. Call Close after the last request.
func NewPollingClient(path string) *Client {
	c := NewClient(path)
	c.http.Transport.(*http.Transport).DisableKeepAlives = false
	return c
}

// Close closes the connection that c has kept.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// ErrNotRunning says that no daemon answers on the socket.
var ErrNotRunning = errors.New("no daemon answers")

// Get requests a path such as "/status", and decodes the JSON response into v.
func (c *Client) Get(ctx context.Context, path string, v any) error {
	body, err := c.Do(ctx, http.MethodGet, path, nil)
	if err != nil {
		return err
	}
	return decodeAndClose(body, v)
}

// decodeAndClose decodes a response into v, unless v is nil.
func decodeAndClose(body io.ReadCloser, v any) error {
	defer body.Close()
	if v == nil {
		return nil
	}
	limited := io.LimitReader(body, maxResponseSize)
	if err := json.NewDecoder(limited).Decode(v); err != nil {
		return err
	}
	// A connection is kept only if its response was read to the end.
	_, _ = io.Copy(io.Discard, limited)
	return nil
}

// Post sends v as JSON to a path, and decodes the response into out unless out is nil.
func (c *Client) Post(ctx context.Context, path string, v, out any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	body, err := c.Do(ctx, http.MethodPost, path, bytes.NewReader(b))
	if err != nil {
		return err
	}
	return decodeAndClose(body, out)
}

// Do makes one request and returns the response's body, which the caller closes. A status
// other than 2xx gives an error whose text is the body.
func (c *Client) Do(ctx context.Context, method, path string, in io.Reader) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://control"+path, in)
	if err != nil {
		return nil, err
	}
	// saru asks each second for daemons that many directors lack, and a dial costs far more than this.
	var resp *http.Response
	if err = unix.Access(c.socketPath, unix.F_OK); err != unix.ENOENT || strings.HasPrefix(c.socketPath, "@") {
		resp, err = c.http.Do(req)
	}
	switch {
	case errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, os.ErrNotExist):
		return nil, fmt.Errorf("%w on %s: %s", ErrNotRunning, c.socketPath, c.NotRunningAdvice)
	case errors.Is(err, os.ErrPermission):
		return nil, fmt.Errorf("%s: only root may ask the daemon, so use sudo: %w", c.socketPath, os.ErrPermission)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", c.socketPath, err)
	}
	if resp.StatusCode/100 != 2 {
		defer resp.Body.Close()
		b, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<16))
		return nil, &statusError{resp.StatusCode, strings.TrimSpace(string(b))}
	}
	return resp.Body, nil
}

// A statusError is a daemon's response with an HTTP status other than 2xx.
type statusError struct {
	status int
	body   string
}

func (e *statusError) Error() string { return e.body }

// IsUnknownRoute reports whether err says that the daemon lacks the route, as an older release
// may.
func IsUnknownRoute(err error) bool { return HasStatus(err, http.StatusNotFound) }

// HasStatus reports whether err is a daemon's response with the given HTTP status.
func HasStatus(err error, status int) bool {
	r, is := errors.AsType[*statusError](err)
	return is && r.status == status
}

// MarkBadRequestAsInvalid marks err as bad input (see config.Invalidf) if the daemon answered
// with status 400. It returns other errors unchanged.
func MarkBadRequestAsInvalid(err error) error {
	if HasStatus(err, http.StatusBadRequest) {
		return config.Invalidf("%w", err)
	}
	return err
}
