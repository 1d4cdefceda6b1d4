package control

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"syscall"
	"time"

	"saru/internal/config"
)

const (
	// olderReloadTime is how long a daemon gets to act on SIGHUP. It has no way to say that it has.
	olderReloadTime = time.Second
	// olderSyncdRefusal begins the warning of a refused reload in syncd's status.
	olderSyncdRefusal = "the last reload was refused, and the old configuration stays in force: "
)

// SignaledText describes the reload of a daemon that could only be sent SIGHUP.
const SignaledText = "runs an older version and got SIGHUP; its log says what has changed; restart it to finish the upgrade"

// ReloadAnyVersion is like Reload, but sends SIGHUP to a daemon of 0.2.0 or earlier that lacks the
// route. The result is empty then.
//
// With guardsKeys the daemon applies its key file, and refuses one that would cut it off from a
// peer. Otherwise only the daemons of a director with control.expect do both, because the reloads
// of 0.2.0 did not.
func (c *Client) ReloadAnyVersion(ctx context.Context, guardsKeys bool) (r ReloadResult, isSignaled bool, err error) {
	if r, err = c.reload(ctx, guardsKeys); IsUnknownRoute(err) || isOlderDaemonWaiting(err) {
		return r, true, c.signalOlderDaemon(ctx)
	}
	return r, false, err
}

// isOlderDaemonWaiting recognises the answer that 0.2.0 gives to unknown routes while it waits for
// its network. Later versions accept a reload then.
func isOlderDaemonWaiting(err error) bool {
	r, is := errors.AsType[*statusError](err)
	return is && r.status == http.StatusServiceUnavailable && strings.Contains(r.body, "waiting ")
}

// signalOlderDaemon reloads a saru or syncd that lacks POST /reload. It returns the refusal that
// the daemon's status shows afterwards.
func (c *Client) signalOlderDaemon(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, ReloadTimeout)
	defer cancel()
	pid, err := c.DaemonPID(ctx)
	if err == nil {
		err = syscall.Kill(pid, syscall.SIGHUP)
	}
	if err != nil {
		return fmt.Errorf("it runs an older version, and cannot be sent SIGHUP: %w; restart it", err)
	}
	time.Sleep(olderReloadTime)
	var status struct {
		Refusal  string   `json:"reload_refused"`
		Warnings []string `json:"warnings"`
	}
	if err := retryWhileSocketReopens(func() error { return c.Get(ctx, "/status", &status) }); err != nil {
		return err
	}
	for _, warning := range status.Warnings {
		if reason, isRefusal := strings.CutPrefix(warning, olderSyncdRefusal); isRefusal {
			status.Refusal = reason
		}
	}
	if status.Refusal != "" {
		return config.Invalidf("%s (it runs an older version; restart it to finish the upgrade)", status.Refusal)
	}
	return nil
}
