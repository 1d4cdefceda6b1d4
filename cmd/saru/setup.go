package main

import (
	"fmt"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"saru/internal/cli"
	"saru/internal/saru/preflight"
	"saru/internal/saru/settings"
	"saru/internal/seal"
	"saru/internal/setup"
)

func initCommand(f *cli.Flags) *cobra.Command {
	var c setup.Command
	cmd := &cobra.Command{
		Use: "init", Short: "Write the key and the configurations of a cluster; asks for what is missing", Args: cli.NoArgs,
		Example: `  saru init --address 10.9.0.100:80 --servers 10.9.0.21,10.9.0.22 --peers 10.9.0.3 --start
  saru init --routed --address 192.0.2.10:80 --servers 10.2.1.2,10.2.2.2 --peers 10.1.2.2 --start
  saru init --from /etc/keepalived/keepalived.conf --dry_run
  saru init --export | ssh 10.9.0.3 saru init --import --start`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			signal.Reset(syscall.SIGINT, syscall.SIGTERM) // Ctrl-C must end a prompt.
			c.ConfigPath, c.In, c.Out = f.ConfigPath, cmd.InOrStdin(), cmd.OutOrStdout()
			return c.Run(cmd.Context())
		},
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.StringVar(&c.ConvertFrom, "from", "", `take over a keepalived.conf, ha.cf, ldirectord.cf or mon.cf, or "ipvs" for the kernel's table`)
	flags.Var(&c.VirtualAddrs, "address", "virtual addresses, with the TCP ports of their services")
	flags.Var(&c.Servers, "servers", "real servers")
	flags.Var(&c.Peers, "peers", "the other directors")
	flags.StringVar(&c.Interface, "interface", "", "interface of the clients' LAN (default: the one in the address's network)")
	flags.StringVar(&c.NATGateway, "gateway", "", `for LVS-NAT: the real servers' default gateway, or "none"`)
	flags.StringVar(&c.ClusterName, "name", "", "name of the cluster")
	flags.StringVar(&c.Mode, "mode", "", "flood, forward, auto, single or routed (default: single if --from needs it, or else flood)")
	flags.BoolVar(&c.IsRouted, "routed", false, "routers spread the flows, and the directors may be in any subnets; the same as --mode routed")
	flags.Var(&c.PreferredDirectors, "prefer", "in mode single, or in mode routed for a floating address: the preferred directors (default: as in --from)")
	flags.StringVar(&c.Target, "target", "", "ipvs or local (default: ipvs if there are real servers)")
	flags.Var(&c.Ignore, "ignore", `go on although the "interface" or the "key" seems wrong`)
	flags.BoolVar(&c.DryRun, "dry_run", false, "print the configurations, and write nothing")
	flags.BoolVar(&c.StartDaemons, "start", false, "enable and start the daemons with systemctl")
	flags.BoolVar(&c.Export, "export", false, "write this director's files, with the key, to a pipe")
	flags.BoolVar(&c.Import, "import", false, "take the files from another director's --export")
	return cmd
}

func keygenCommand() *cobra.Command {
	return &cobra.Command{
		Use: "keygen", Short: "Print a new cluster key", Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := fmt.Fprintln(cmd.OutOrStdout(), seal.NewKey())
			return err
		},
	}
}

func checkCommand(f *cli.Flags) *cobra.Command {
	return &cobra.Command{
		Use: "check", Short: "Check the configuration, the kernel and the LAN", Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := settings.ReadAndRequirePrerequisites(f.ConfigPath)
			if err != nil {
				return err
			}
			return preflight.Check(cmd.Context(), cmd.OutOrStdout(), cfg)
		},
	}
}
