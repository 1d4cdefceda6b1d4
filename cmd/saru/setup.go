package main

import (
	"fmt"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"saru/internal/base/private"
	"saru/internal/command/setup"
	"saru/internal/daemon/cli"
	"saru/internal/seal"
)

func initCommand(f *cli.Flags) *cobra.Command {
	var c setup.Command
	cmd := &cobra.Command{
		Use: "init", Args: cli.NoArgs,
		Short: "Set up a cluster; asks for what it needs to know",
		Long: `Set up a cluster: write the key, saru.toml, syncd.toml and checkd.toml, which
fit all directors. Then check them, and print the next commands. On a terminal
init asks for what the options leave open. Commas separate the values of a
list. With --start it ends with a test of the virtual IPs, which takes up
to 30 s and does not change the exit status.

One director serves at a time (mode single) after a conversion, under NAT, and
if the servers run on the directors. --mode asks for more, and for such servers
--sticky does too. With other real servers all directors serve (mode forward).

An existing key is kept, and so are the files that an earlier version wrote for
the same options. If another file exists with different content, init writes
nothing and exits with status 2.

--force replaces such files, removes those of daemons that are no longer wanted,
and keeps the old ones as NAME.old. This director keeps its node, bind, listen,
weight and metrics address. With --import it also reloads the running daemons;
changing their key needs --ignore key.

Without --mode, --force keeps the mode of the present saru.toml. These get the
default instead, with a note: a line with --from, another --target, a present
mode routed, NAT in a mode that has none, and --sticky after mode single.

Unless --ignore is given, init adds a TO DO if a virtual IP lies in the
network of another interface, or if the other directors run with another key.
--force stops at such a key, and at such an address unless saru.toml has it on
that interface already. With another key, --start only enables the
daemons. A director that serves already gets only a warning about the key.

--from takes over a keepalived.conf, an ha.cf with its haresources, an
ldirectord.cf or a mon.cf; the other options overrule it. Notes with TO DO need
action, and --start starts nothing while there is one. If the source has scripts
that may fail in the sandbox of saru.service, init also installs the drop-in
saru-notify.conf, which lifts that sandbox.`,
		Example: `  saru init
  saru init --address 10.9.0.100:80 --servers 10.9.0.21,10.9.0.22 \
      --peers 10.9.0.3 --start
  saru init --sticky --address 10.9.0.100:443 --peers 10.9.0.3 --start
  saru init --mode spread --address 10.9.0.100:80 --servers 10.9.0.21 \
      --peers 10.9.0.3 --next_hops 10.9.0.201,10.9.0.202 --start
  saru init --routed --address 192.0.2.10:80 --servers 10.2.1.2 \
      --peers 10.1.2.2 --start
  saru init --routed --target local --peers 10.1.2.2 \
      --address 198.51.100.0/24,198.51.100.10:53,198.51.100.10:53/udp
  saru init --from /etc/keepalived/keepalived.conf --dry_run
  saru init --from /etc/keepalived/keepalived.conf --from 10.9.0.3=d2.conf
  saru init --export | ssh 10.9.0.3 saru init --import --start`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			signal.Reset(syscall.SIGINT, syscall.SIGTERM) // Ctrl-C must end a prompt.
			c.ConfigPath = f.ConfigPath
			c.IsNotSticky = cmd.Flags().Changed("sticky") && !c.IsSticky
			c.In = cmd.InOrStdin()
			c.Out = cmd.OutOrStdout()
			return c.Run(cmd.Context())
		},
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.Var(c.FromFlag(), "from", "take over another program's `file`, or with \"ipvs\" the kernel's table; repeat it as DIRECTOR=FILE for a copy of each other director's keepalived.conf")
	flags.Var(&c.VirtualAddrs, "address", "virtual IPs, with the ports of their services, as in 10.9.0.100:80 or 10.9.0.100:53/udp")
	flags.Var(&c.Servers, "servers", "real servers; they get a connect check")
	flags.Var(&c.Peers, "peers", "the other directors; a director without others names itself; a port, as in 10.9.0.3:17946, replaces 7946 on all")
	flags.StringVar(&c.Interface, "interface", "", "`name` or network of the interface of the clients' LAN (default: auto, on each director the one in the address's network)")
	flags.StringVar(&c.NATGateway, "gateway", "", "for LVS-NAT: the `address` of the real servers' default gateway, which the directors share; or \"none\" if those of --from have none")
	flags.BoolVar(&c.HasFullNAT, "full_nat", false, "translate the clients' addresses too, so that the real servers need no setup; one director serves at a time")
	flags.StringVar(&c.ClusterName, "name", "", "`name` of the cluster")
	flags.StringVar(&c.Mode, "mode", "", "the `mode`: forward, single, spread, routed or flood (default: single with --from; else that of the present file, as said above; else single for NAT or without real servers; else forward)")
	flags.Var(&c.NextHops, "next_hops", "for mode spread, which it implies: free addresses of the LAN, through which a router's route brings one virtual IP to all directors")
	flags.BoolVar(&c.IsRouted, "routed", false, "routers spread the flows, and the directors may be in any subnets; the same as --mode routed")
	flags.Var(&c.PreferredDirectors, "prefer", "in mode single, or in mode routed for a floating address: the preferred directors, by name or address (default: as in --from)")
	flags.StringVar(&c.PrimaryCheck, "primary_check", "", "for a database on the directors: the virtual IP goes to the one on which this `command` succeeds")
	flags.StringVar(&c.Target, "target", "", "the `target` of the packets: ipvs, or local for servers on the directors (default: ipvs if there are real servers)")
	flags.BoolVar(&c.IsSticky, "sticky", false, "let all directors serve, and keep each client address on one; --sticky=false divides by the client's port (default: by address for servers on the directors, else by port)")
	flags.StringVar(&c.FastPath, "fast_path", "", "let established flows bypass IPVS and the firewall, at this `hook`: tc or xdp (default: off)")
	flags.Var(&c.Ignore, "ignore", `take the "interface" or the "key" as right, although it seems wrong`)
	flags.BoolVar(&c.DryRun, "dry_run", false, "print the configurations; check and write nothing")
	flags.BoolVar(&c.IsVerbose, "verbose", false, "with --from, also print what stays as it was, and the ports for a firewall")
	flags.BoolVar(&c.StartDaemons, "start", false, "enable and start the daemons with systemctl, if the check passes")
	flags.BoolVar(&c.Force, "force", false, "replace files that differ, and keep them as NAME.old; with --import also reload the daemons")
	flags.BoolVar(&c.Export, "export", false, "write this director's files, with the key, to a pipe")
	flags.BoolVar(&c.Import, "import", false, "take the files from another director's --export")
	return cmd
}

func keygenCommand() *cobra.Command {
	return &cobra.Command{
		Use: "keygen", Args: cli.NoArgs,
		Short: "Print a new cluster key",
		Long: `Print a new cluster key. You need this only without 'saru init', which writes
one, or to change the key by hand. All nodes need the same key, in a file that
only root can read.`,
		Example: `  saru keygen | install -m 600 /dev/stdin /etc/saru/new.key`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			private.RestrictOutput(cmd.OutOrStdout())
			_, err := fmt.Fprintln(cmd.OutOrStdout(), seal.NewKey())
			return err
		},
	}
}
