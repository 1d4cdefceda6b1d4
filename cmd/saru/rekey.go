package main

import (
	"github.com/spf13/cobra"

	"saru/internal/command/rekey"
	"saru/internal/command/ssh"
	"saru/internal/daemon/cli"
)

func rekeyCommand(f *cli.Flags) *cobra.Command {
	cmd := &cobra.Command{
		Use: "rekey [NODE...]", Short: "Change the key on all nodes over ssh, while they serve", Args: cobra.ArbitraryArgs,
		Long: `Give a new key to this node and all others of cluster.join, witnesses too, in
three rounds: all open the new key, all seal with it, none opens the old one.
In each round it rewrites every node's cluster.key_file, runs 'saru reload'
there, and verifies that all its daemons have the round's keys. Clients notice
nothing. The key is never printed. 'saru status --verbose' shows its
fingerprint.

It changes nothing unless every node can be reached, runs 0.3.0 or later, and
has valid files. After an interruption the cluster goes on working; run the
command again, on any node.

If ssh uses another network than the cluster, name all other nodes as ssh knows
them.`,
		Example: `  saru rekey
  saru rekey d2 d3
  saru rekey --ssh 'ssh -p 2222 admin@{} sudo'`,
	}
	sshCommand := cmd.Flags().String("ssh", ssh.DefaultCommand, ssh.FlagHelp)
	isStep := cmd.Flags().Bool(rekey.StepFlag, false, "take one step of another node's rekey")
	cmd.Flags().Lookup(rekey.StepFlag).Hidden = true
	cmd.RunE = func(cmd *cobra.Command, hosts []string) error {
		if *isStep {
			return rekey.ServeStep(cmd.Context(), f.ConfigPath, cmd.InOrStdin(), cmd.OutOrStdout())
		}
		return rekey.Run(cmd.Context(), f.ConfigPath, *sshCommand, hosts, cmd.OutOrStdout())
	}
	return cmd
}
