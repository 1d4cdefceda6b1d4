package cli

import (
	"fmt"
	"syscall"

	"github.com/spf13/cobra"

	"saru/internal/base/private"
	"saru/internal/config"
	"saru/internal/daemon/control"
	"saru/internal/daemon/older"
)

// PIDFlagHelp describes the flag --pid of the commands that reload.
const PIDFlagHelp = "for service managers: reload only this `process`, by SIGHUP if it does not have the control socket"

// RestrictEditedFiles hides the configuration from other users before a reload, because an edit may
// have added a secret.
func RestrictEditedFiles(cmd *cobra.Command, f *Flags) {
	if err := private.RestrictConfigFiles(f.ConfigPath); err != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "%s: %v\n", readableFileWarning, err)
	}
}

const readableFileWarning = "other users can read a file that may hold secrets; run 'chmod o=' on it"

// ReloadOneDaemon reloads the daemon that connect leads to, and prints the result.
//
// A service manager passes its daemon's pid, and others pass 0. That process may have been started
// with another file and socket. It gets SIGHUP then.
func ReloadOneDaemon(cmd *cobra.Command, connect func() (*control.Client, error), pid int) error {
	if pid < 0 || pid == 0 && cmd.Flags().Changed("pid") {
		return config.Invalidf("--pid %d: give the daemon's process ID", pid)
	}
	c, err := connect()
	listener := 0
	if err == nil {
		// Reload reports why no daemon answers.
		listener, _ = c.DaemonPID(cmd.Context())
	}
	if pid == 0 || pid == listener {
		if err != nil {
			return err
		}
		result, isSignaled, err := older.ReloadAnyVersion(cmd.Context(), c, false)
		if err != nil {
			return err
		}
		text := result.Text()
		if isSignaled {
			text = "the daemon " + older.SignaledText
		}
		_, err = fmt.Fprintln(cmd.OutOrStdout(), text)
		return err
	}
	if err := syscall.Kill(pid, syscall.SIGHUP); err != nil {
		return fmt.Errorf("send SIGHUP to process %d: %w", pid, err)
	}
	_, err = fmt.Fprintln(cmd.OutOrStdout(), "SIGHUP was sent; the daemon's log says what has changed")
	return err
}
