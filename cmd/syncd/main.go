// Syncd mirrors IPVS connections between all directors of a cluster, so that
// whichever of them gets a packet knows its connection.
package main

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"saru/internal/config"
	"saru/internal/daemon/cli"
	"saru/internal/daemon/control"
	"saru/internal/daemon/heap"
	"saru/internal/syncd"
	"saru/internal/syncd/settings"
)

// version is set by the linker, or else by init.
var version string

func init() { version = cli.Version(version) }

func main() { os.Exit(cli.Main(rootCommand())) }

func rootCommand() *cobra.Command {
	var f cli.Flags
	p := &cli.Program{
		Name: "syncd", ShortHelp: "Mirror IPVS connections between all directors of a cluster",
		LongHelp: `syncd announces this director's IPVS connections to the other directors, and
writes theirs into the kernel. So every director knows the connection of any
packet, and connections survive a failover. If saru runs, syncd asks it which
connections this director serves.

'saru init' sets syncd up, and 'saru status' says whether it works. The
commands below are for a closer look.`,
		Example: `  syncd status
  syncd conns --client 198.51.100.7`,
		RunHelp: `At the start syncd waits for its interfaces, their carrier and its address. The
log, 'syncd status' and systemd's status name what is missing.

The default name of the node is HOSTNAME@ADDRESS. Two syncds with the same name
are not synced.

kernel.source selects how syncd learns of connections: from the module
ip_vs_user_sync, from BPF programs, or from the kernel's sync threads. By
default it takes the first that works. For BPF it needs CAP_SYS_ADMIN and
CAP_SYSLOG while it starts.`,
		Hints: map[string]string{
			"init":    "'saru init' sets up all three daemons",
			"health":  "'saru health' covers syncd too",
			"report":  "'saru report' covers syncd too",
			"events":  "'saru events' lists the cluster's changes, and 'syncd trace' those of connections",
			"drain":   "'saru drain' takes a director out of service, and 'checkd drain' a real server",
			"undrain": "'saru undrain' ends the drain of a director, and 'checkd undrain' that of a real server",
		},
		Version: version, DefaultConfigPath: settings.DefaultConfigPath,
		KeepFlagHelp: "leave the kernel's sync threads and settings in place at the end",
		Run:          runDaemon,
	}
	root := p.DaemonCommand(&f)
	cli.AddGroup(root, "Change the configuration", checkCommand(&f), reloadCommand(&f))
	cli.AddGroup(root, "Watch the connections", statusCommand(&f), connsCommand(&f))
	cli.AddGroup(root, "Find and repair a fault", traceCommand(&f), resyncCommand(&f))
	return root
}

func runDaemon(ctx context.Context, log *slog.Logger, f *cli.Flags, ready func()) error {
	s, err := settings.Load(f.ConfigPath)
	if err != nil {
		return err
	}
	hangup := make(chan os.Signal, 1)
	signal.Notify(hangup, syscall.SIGHUP)
	defer signal.Stop(hangup)
	return syncd.Run(ctx, log, s, syncd.Options{
		KeepKernelState: f.KeepKernelState, LogLevel: &f.LogLevel, ForceDebug: f.Debug, ReloadSignals: hangup, ConfigPath: f.ConfigPath,
		OnReady: ready,
		OnKernelOpened: func() {
			// Modules and BPF programs are loaded and files are open, so only these
			// capabilities are still needed.
			if err := cli.KeepCapabilities(unix.CAP_NET_ADMIN, unix.CAP_NET_RAW); err != nil {
				log.Warn("cannot drop unneeded capabilities", "err", err)
			}
			// The kernel's BTF is garbage now, and the mirror is still empty.
			heap.Trim()
		},
	})
}

// newControlClient returns a client of the control socket that the configuration names. If the
// default configuration file does not exist, it uses the default socket.
func newControlClient(f *cli.Flags) (*control.Client, error) {
	socket := settings.DefaultFile().Control.Socket
	if _, err := os.Stat(f.ConfigPath); f.ConfigPath != settings.DefaultConfigPath || !errors.Is(err, os.ErrNotExist) {
		if socket, err = config.ReadSocketPath(f.ConfigPath, socket); err != nil {
			return nil, err
		}
	}
	return cli.NewDaemonClient("syncd", socket, f.ConfigPath), nil
}
