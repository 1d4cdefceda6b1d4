package reload

import (
	"context"
	"fmt"
	"strings"
	"syscall"
	"time"

	"saru/internal/config"
	"saru/internal/control"
	"saru/internal/task"
)

const (
	// olderReloadTime is how long a daemon gets to act on SIGHUP. It has no way to say that it has.
	olderReloadTime = time.Second
	// olderSyncdRefusal begins the warning of a refused reload in syncd's status.
	olderSyncdRefusal = "the last reload was refused, and the old configuration stays in force: "
)

// signalOlderDaemon reloads a saru or syncd that lacks POST /reload. It returns the refusal that
// the daemon's status shows afterwards.
func signalOlderDaemon(ctx context.Context, c *control.Client) error {
	ctx, cancel := context.WithTimeout(ctx, control.ReloadTimeout)
	defer cancel()
	pid, err := c.DaemonPID(ctx)
	if err == nil {
		err = syscall.Kill(pid, syscall.SIGHUP)
	}
	if err != nil {
		return fmt.Errorf("it runs an older version, and cannot be sent SIGHUP: %w; restart it", err)
	}
	task.Pause(ctx, olderReloadTime)
	var status struct {
		Refusal  string   `json:"reload_refused"`
		Warnings []string `json:"warnings"`
	}
	if err := c.Get(ctx, "/status", &status); err != nil {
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
