package older

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"syscall"
	"time"

	"saru/internal/config"
	"saru/internal/daemon/control"
)

// signalTime is how long a daemon gets to act on SIGHUP. It has no way to say that it has.
const signalTime = time.Second

// SignaledText describes the reload of a daemon that could only be sent SIGHUP.
const SignaledText = "runs an older version and got SIGHUP; its log says what has changed; restart it to finish the upgrade"

// ReloadAnyVersion is like Client.Reload, but sends SIGHUP to a daemon of 0.2.0 or earlier that lacks the
// route. The result is empty then.
func ReloadAnyVersion(ctx context.Context, c *control.Client, guardsKeys bool) (r control.ReloadResult, isSignaled bool, err error) {
	r, err = c.Reload(ctx, guardsKeys)
	if control.IsUnknownRoute(err) || control.HasStatus(err, http.StatusServiceUnavailable) && saysWaiting(err.Error()) {
		return r, true, signalDaemon(ctx, c)
	}
	return r, false, err
}

// signalDaemon reloads a saru or syncd that lacks POST /reload. It returns the refusal that
// the daemon's status shows afterwards.
func signalDaemon(ctx context.Context, c *control.Client) error {
	ctx, cancel := context.WithTimeout(ctx, control.ReloadTimeout)
	defer cancel()
	pid, err := c.DaemonPID(ctx)
	if err == nil {
		err = syscall.Kill(pid, syscall.SIGHUP)
	}
	if err != nil {
		return fmt.Errorf("it runs an older version, and cannot be sent SIGHUP: %w; restart it", err)
	}
	time.Sleep(signalTime)
	var status struct {
		Refusal  string   `json:"reload_refused"`
		Warnings []string `json:"warnings"`
	}
	if err := control.RetryWhileSocketReopens(func() error { return c.Get(ctx, "/status", &status) }); err != nil {
		return err
	}
	if refusal := cmp.Or(FindReloadError(status.Warnings), status.Refusal); refusal != "" {
		return config.Invalidf("%s (it runs an older version; restart it to finish the upgrade)", refusal)
	}
	return nil
}
