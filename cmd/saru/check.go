package main

import (
	"context"
	"io"

	"github.com/spf13/cobra"

	"saru/internal/base/printable"
	"saru/internal/config"
	"saru/internal/daemon/checklist"
	"saru/internal/daemon/cli"
	"saru/internal/saru/preflight"
	"saru/internal/saru/preflight/firewall"
	"saru/internal/saru/settings"
)

func checkCommand(f *cli.Flags) *cobra.Command {
	var isVerbose bool
	var format string
	cmd := &cobra.Command{
		Use: "check [FILE]", Args: cli.ArgsAsInUse,
		Short: "Check the files, the kernel and the LAN; list firewall rules",
		Long: `Check whether this director can work: its configurations, its kernel and its
LAN. It covers syncd and checkd if their files are beside saru's. The daemons
may be running. Problems and warnings come first. The last lines list what a
firewall on this machine must accept, and --firewall prints that as rules.

The exit status is 2 if a configuration is wrong or missing. It is 1 if a daemon
would have to wait, or if a virtual IP is on the LAN interface. syncd and
checkd count for it only if control.expect names them; else they get warnings.`,
		Example: `  saru check
  saru check --firewall nft
  saru check --offline new.toml`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cmd.Flags().Changed("firewall") {
				return printFirewallRules(cmd.Context(), cmd.OutOrStdout(), f.ConfigPath, format)
			}
			cfg, err := settings.ReadAndRequirePrerequisites(f.ConfigPath)
			if err != nil {
				return err
			}
			if !cmd.Flags().Changed("verbose") {
				// Scripts may look for any line that 0.2.0 printed.
				isVerbose = !cli.IsTerminal(cmd.OutOrStdout())
			}
			r, err := preflight.Inspect(cmd.Context(), cfg, isVerbose)
			if err != nil {
				return err
			}
			for _, problem := range r.Problems() {
				checklist.PrintWrapped(cmd.ErrOrStderr(), "PROBLEM", printable.Shorten(problem))
			}
			r.Print(cmd.OutOrStdout())
			if r.Err != nil {
				return cli.ExitError(config.ExitStatus(r.Err))
			}
			return nil
		},
	}
	cmd.Flags().BoolVarP(&isVerbose, "verbose", "v", false, "also print what is as it should be (default: only into a pipe or file)")
	cmd.Flags().StringVar(&format, "firewall", "", "print only the rules for this `firewall`: nft, iptables, firewalld or ufw")
	cli.AddOfflineFlag(cmd, f, settings.CheckOffline)
	cmd.MarkFlagsMutuallyExclusive("offline", "firewall")
	return cmd
}

func printFirewallRules(ctx context.Context, w io.Writer, configPath, format string) error {
	render, err := firewall.RendererFor(format)
	if err != nil {
		return err
	}
	cfg, err := settings.ReadAndRequirePrerequisites(configPath)
	if err != nil {
		return err
	}
	plan, err := preflight.PlanFirewall(ctx, cfg)
	if err != nil {
		return err
	}
	_, err = io.WriteString(w, render(plan))
	return err
}
