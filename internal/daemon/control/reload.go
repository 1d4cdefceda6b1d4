package control

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// A ReloadResult is a daemon's answer to POST /reload. A refusal has the HTTP status 400 instead.
type ReloadResult struct {
	// Changes describes what this reload has applied. It is nil only from checkd 0.2.0, which
	// does not tell.
	Changes []string `json:"changed"`
	// RestartKeys names the changes of this reload or of an earlier one that need a restart.
	RestartKeys []string `json:"needs_restart,omitempty"`
	// Pending describes the changes that the daemon applies by itself as soon as it can.
	Pending []string `json:"pending,omitempty"`
}

// Add adds what r lacks of other.
func (r *ReloadResult) Add(other ReloadResult) {
	merge := func(to *[]string, more []string) {
		for _, text := range more {
			if !slices.Contains(*to, text) {
				*to = append(*to, text)
			}
		}
	}
	merge(&r.Changes, other.Changes)
	merge(&r.RestartKeys, other.RestartKeys)
	merge(&r.Pending, other.Pending)
}

// Text returns the result in one line.
func (r *ReloadResult) Text() string {
	parts := []string{"reloaded"}
	switch {
	case len(r.Changes) > 0:
		parts[0] += ": " + strings.Join(r.Changes, "; ")
	case r.Changes != nil && len(r.RestartKeys)+len(r.Pending) == 0:
		parts[0] += ": nothing has changed"
	}
	if len(r.Pending) > 0 {
		parts = append(parts, "NOT IN FORCE YET: "+strings.Join(r.Pending, "; "))
	}
	if len(r.RestartKeys) > 0 {
		parts = append(parts, "NEEDS A RESTART: "+strings.Join(r.RestartKeys, ", "))
	}
	if ChangesMode(r.RestartKeys) {
		parts = append(parts, ModeChangeAdvice)
	}
	return strings.Join(parts, "; ")
}

// ModeChangeAdvice is the procedure of docs/modes.md. Directors in different modes do not form a cluster.
const ModeChangeAdvice = "to change the mode, stop saru on all directors but one, restart that one, then start the others"

// ChangesMode reports whether one of restartKeys is the mode of a share.
func ChangesMode(restartKeys []string) bool {
	return slices.ContainsFunc(restartKeys, func(key string) bool { return strings.HasSuffix(key, "share.mode") })
}

// WriteReloadResult answers POST /reload. err is the reason of a refusal.
func WriteReloadResult(w http.ResponseWriter, r ReloadResult, err error) {
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	r.Changes = append([]string{}, r.Changes...)
	WriteJSON(w, r)
}

const (
	// ReloadTimeout bounds the wait for a reload. checkd may need half of it for host names.
	ReloadTimeout = time.Minute
	// maxSocketReopenTime is how long a daemon may take to open its socket anew.
	maxSocketReopenTime = 3 * time.Second
)

// guardKeysParam is the query parameter for guardsKeys.
const guardKeysParam = "guard_keys"

// AsksToGuardKeys reports whether a request has the argument guardsKeys of Client.Reload.
func AsksToGuardKeys(r *http.Request) bool { return r.URL.Query().Has(guardKeysParam) }

// Reload makes the daemon read its configuration, and waits for the result. A refusal is bad
// input (see config.Invalidf).
//
// With guardsKeys the daemon applies its key file, and refuses one that would cut it off from a
// peer. Otherwise only the daemons of a director with control.expect do both, because the reloads
// of 0.2.0 did not.
func (c *Client) Reload(ctx context.Context, guardsKeys bool) (r ReloadResult, err error) {
	path := "/reload"
	if guardsKeys {
		path += "?" + guardKeysParam
	}
	ctx, cancel := context.WithTimeout(ctx, ReloadTimeout)
	defer cancel()
	err = c.Post(ctx, path, struct{}{}, &r)
	if isConnectionLost(err) {
		err = RetryWhileSocketReopens(func() error { return c.Post(ctx, path, struct{}{}, &r) })
		r.Changes = nil
	}
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("no answer within %v; see the daemon's log", ReloadTimeout)
	}
	return r, MarkBadRequestAsInvalid(err)
}

func isConnectionLost(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET)
}

// RetryWhileSocketReopens repeats a request until the daemon answers. saru closes its socket for a
// moment when a reload ends a share's wait.
func RetryWhileSocketReopens(request func() error) error {
	for start := time.Now(); time.Since(start) < maxSocketReopenTime; time.Sleep(100 * time.Millisecond) {
		if err := request(); !errors.Is(err, ErrNotRunning) && !isConnectionLost(err) {
			return err
		}
	}
	return errors.New("the daemon has ended during the reload; see its log")
}

// DaemonPID returns the process that listens on the socket.
func (c *Client) DaemonPID(ctx context.Context) (int, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", c.socketPath)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	raw, err := conn.(*net.UnixConn).SyscallConn()
	if err != nil {
		return 0, err
	}
	var peer *unix.Ucred
	controlErr := raw.Control(func(fd uintptr) { peer, err = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) })
	if err = errors.Join(controlErr, err); err != nil {
		return 0, err
	}
	// The kernel gives 0 for a process of another namespace, and a signal to 0 goes to the sender's group.
	if peer.Pid <= 0 {
		return 0, fmt.Errorf("the process at %s is not visible here", c.socketPath)
	}
	return int(peer.Pid), nil
}
