package commands

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"saru/internal/checkd/loader"
	"saru/internal/daemon/cli"
)

const ldirectordActions = "start|stop|restart|try-restart|reload|force-reload|status"

// ldirectordCommand has the actions, status texts and exit statuses of ld_init in
// ldirectord 4.12.0. Only the actions that start a daemon read the file.
func ldirectordCommand(version string, l *loader.Loader) *cobra.Command {
	c := &cobra.Command{
		Use: "ldirectord [CONFIG] ACTION", Version: version,
		Short: "Act as ldirectord, for its init scripts and for heartbeat",
		Long: `Act as ldirectord, with its pid files and exit statuses, for its init scripts
and for heartbeat. A link to checkd that is named ldirectord does the same.

ACTION is start, stop, restart, try-restart, reload, force-reload or status.
CONFIG is looked for in /etc/ha.d and /etc/ha.d/conf first; the default is
ldirectord.cf.`,
		Example: `  checkd ldirectord start
  checkd ldirectord www.cf status`,
	}
	debug := c.Flags().BoolP("debug", "d", false, "stay in the foreground and log to the terminal")
	c.RunE = func(c *cobra.Command, args []string) error {
		if len(args) == 1 {
			args = []string{"", args[0]}
		}
		if len(args) != 2 || !slices.Contains(strings.Split(ldirectordActions, "|"), args[1]) {
			c.PrintErrln("Usage: ldirectord [CONFIG]", ldirectordActions)
			return cli.ExitError(255)
		}
		i := findLdirectordInstance(args[0])
		switch action, running := args[1], i.PID != 0; {
		case action == "status":
			return printLdirectordStatus(c, i)
		case action == "stop":
			return i.stop(c.Context())
		case strings.HasSuffix(action, "reload"):
			if !running {
				return fmt.Errorf("ldirectord is stopped for %s; start it", i.ConfigPath)
			}
			return syscall.Kill(i.PID, syscall.SIGHUP)
		case action == "start" && running, action == "try-restart" && !running:
			return nil
		}
		return restartLdirectord(c, l, i, *debug)
	}
	return c
}

func printLdirectordStatus(c *cobra.Command, i *ldirectordInstance) error {
	if i.PID != 0 {
		c.PrintErrf("ldirectord for %s is running with pid: %d\n", i.ConfigPath, i.PID)
		return nil
	}
	fmt.Fprintf(c.OutOrStdout(), "ldirectord is stopped for %s\n", i.ConfigPath)
	if _, err := os.Stat(i.PIDFile); err == nil {
		c.PrintErrf("ldirectord stale pid file %s for %s\n", i.PIDFile, i.ConfigPath)
		return cli.ExitError(1)
	}
	return cli.ExitError(3)
}

// restartLdirectord starts or restarts the daemon. It leaves a running daemon alone if the
// file has an error.
func restartLdirectord(c *cobra.Command, l *loader.Loader, i *ldirectordInstance, debug bool) error {
	r, err := loadConfig(c, l, i.ConfigPath)
	if err != nil {
		return err
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	if err := i.stop(c.Context()); err != nil {
		return err
	}
	socket := i.controlSocket(r.SocketPath)
	argv := []string{"checkd", "run", "--config", i.ConfigPath, "--socket", socket, "--format", l.Format, "--id", l.KeepalivedID}
	if debug || r.File.StaysInForeground {
		return syscall.Exec(self, append(argv, "--log_facility", "-", fmt.Sprint("--debug=", debug)), os.Environ())
	}
	return i.start(c.Context(), self, argv, socket)
}
