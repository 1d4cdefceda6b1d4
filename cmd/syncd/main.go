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

	"saru/internal/buildinfo"
	"saru/internal/cli"
	"saru/internal/config"
	"saru/internal/control"
	"saru/internal/syncd"
	"saru/internal/syncd/settings"
)

// version is set by the linker, or else by init.
var version string

func init() { version = buildinfo.Version(version) }

func main() { os.Exit(cli.Main(rootCommand())) }

func rootCommand() *cobra.Command {
	var f cli.Flags
	p := &cli.Program{
		Name: "syncd", ShortHelp: "Mirror IPVS connections between all directors of a cluster",
		Version: version, DefaultConfigPath: settings.DefaultConfigPath,
		KeepFlagHelp: "leave the kernel's sync threads and settings in place at the end",
		Run:          runDaemon,
	}
	root := p.DaemonCommand(&f)
	root.AddCommand(statusCommand(&f), connsCommand(&f), traceCommand(&f), resyncCommand(&f), checkCommand(&f))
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
	return control.NewClient(socket), nil
}
