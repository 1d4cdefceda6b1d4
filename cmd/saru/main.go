// Saru divides the clients of a virtual address between the directors of a
// cluster, so that all of them work and each packet has exactly one acceptor.
package main

import (
	"context"
	"log/slog"
	"os"

	"github.com/spf13/cobra"

	"saru/internal/buildinfo"
	"saru/internal/cli"
	"saru/internal/saru"
	"saru/internal/saru/settings"
)

// version is set by the linker, or else by init.
var version string

func init() { version = buildinfo.Version(version) }

func main() { os.Exit(cli.Main(rootCommand())) }

func rootCommand() *cobra.Command {
	var f cli.Flags
	p := &cli.Program{
		Name: "saru", ShortHelp: "Divide the clients of a virtual address between all directors of a cluster",
		Version: version, DefaultConfigPath: settings.DefaultPath,
		KeepFlagHelp: "leave the closed tables, addresses and settings in the kernel on exit",
		Run:          runDaemon,
	}
	root := p.DaemonCommand(&f)
	root.AddCommand(initCommand(&f), keygenCommand(), checkCommand(&f), routesCommand())
	for _, c := range []*cobra.Command{
		statusCommand(&f), healthCommand(&f), eventsCommand(&f), weightCommand(&f), moveCommand(&f), explainCommand(&f), bucketsCommand(&f),
		drainCommand(&f), undrainCommand(&f), forgetCommand(&f), webCommand(&f),
		freezeCommand(&f, "freeze", "Stop all planned moves of shares, on all directors", "planned moves are stopped on all directors until 'saru unfreeze'"),
		freezeCommand(&f, "unfreeze", "Allow planned moves again", "planned moves resume"),
	} {
		c.Flags().StringVar(&f.ControlSocket, "socket", "", "the daemon's control socket (default: control.socket of the configuration)")
		root.AddCommand(c)
	}
	return root
}

func runDaemon(ctx context.Context, log *slog.Logger, f *cli.Flags, ready func()) error {
	cfg, err := settings.Read(f.ConfigPath)
	if err != nil {
		return err
	}
	return saru.Run(ctx, cfg, saru.Options{
		Log: log, LogLevel: &f.LogLevel, Debug: f.Debug, ConfigPath: f.ConfigPath, Version: version, KeepKernelState: f.KeepKernelState, OnReady: ready,
	})
}
