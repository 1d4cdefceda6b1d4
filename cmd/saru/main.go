// Saru divides the clients of a virtual address between the directors of a
// cluster, so that all of them work and each packet has exactly one acceptor.
package main

import (
	"context"
	"log/slog"
	"os"

	"github.com/spf13/cobra"

	"saru/internal/daemon/cli"
	"saru/internal/saru"
	"saru/internal/saru/settings"
)

// version is set by the linker, or else by init.
var version string

func init() { version = cli.Version(version) }

func main() { os.Exit(cli.Main(rootCommand())) }

func rootCommand() *cobra.Command {
	var f cli.Flags
	p := &cli.Program{
		Name: "saru", ShortHelp: "Divide the clients of a virtual IP between all directors of a cluster",
		LongHelp: `saru keeps a virtual IP available on two to sixteen Linux load balancers, called
directors. They serve active/active, or active/standby in mode single. At a
failover the others take the failed director's clients. Begin with 'saru init'.

Two more daemons run beside it: syncd mirrors IPVS connections, so that they
survive a failover, and checkd checks the real servers and fills IPVS. saru's
commands cover all three, so you rarely need theirs. The usual exception is
'checkd drain', which takes a real server out of service.`,
		Example: `  saru init
  saru status
  saru drain d2`,
		RunHelp: `If an interface, an address, IPv6 or IPVS is missing at the start, saru waits
for it. The log and 'saru status' name it. If nothing is configured, saru says
how to begin and exits with status 2.

At SIGTERM or Ctrl-C, saru gives its clients to the other directors and undoes
its changes to the kernel.`,
		Hints: map[string]string{
			"enable":  "'saru undrain' ends the drain of a director, and 'checkd undrain' that of a real server",
			"disable": "'saru drain' takes a director out of service, and 'checkd drain' a real server",
			"force":   "'checkd force' overrules the checks of a real server",
			"conns":   "'syncd conns' lists the connections",
			"trace":   "'syncd trace' follows the connections",
			"resync":  "'syncd resync' fetches the connections again",
			"import":  "use 'saru init --from FILE' for another program's file, or 'saru init --import'",
		},
		Version: version, DefaultConfigPath: settings.DefaultPath,
		KeepFlagHelp: "leave the closed tables, addresses and settings in the kernel on exit",
		Run:          runDaemon,
	}
	root := p.DaemonCommand(&f)
	asksDaemon := func(c *cobra.Command) *cobra.Command {
		c.Flags().StringVar(&f.ControlSocket, "socket", "", "ask the daemon at this `path`, and read no configuration (default: control.socket)")
		return c
	}
	cli.AddGroup(root, "Set up a cluster",
		initCommand(&f),
		checkCommand(&f),
		routesCommand())
	cli.AddGroup(root, "Watch the cluster",
		asksDaemon(statusCommand(&f)),
		asksDaemon(healthCommand(&f)),
		asksDaemon(eventsCommand(&f)),
		asksDaemon(webCommand(&f)))
	cli.AddGroup(root, "Change the configuration",
		pushCommand(&f),
		reloadCommand(&f),
		rekeyCommand(&f),
		keygenCommand())
	cli.AddGroup(root, "Maintain the directors",
		asksDaemon(drainCommand(&f)),
		asksDaemon(undrainCommand(&f)),
		asksDaemon(weightCommand(&f)),
		asksDaemon(moveCommand(&f)),
		asksDaemon(freezeCommand(&f)),
		asksDaemon(unfreezeCommand(&f)),
		asksDaemon(forgetCommand(&f)))
	cli.AddGroup(root, "Find a fault",
		reportCommand(&f),
		asksDaemon(explainCommand(&f)),
		asksDaemon(bucketsCommand(&f)))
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
