package main

import (
	"github.com/spf13/cobra"

	"saru/internal/daemon/cli"
	"saru/internal/daemon/control"
)

func reloadCommand(f *cli.Flags) *cobra.Command {
	cmd := &cobra.Command{
		Use: "reload", Short: "Make syncd alone apply its edited configuration", Args: cli.NoArgs,
		Long: `Make syncd apply syncd.toml, the key file, and what it takes from saru.toml.

It prints what has changed, and what needs a restart. If syncd refuses, it keeps
its old configuration, and the exit status is 2. 'saru reload' reloads all three
daemons.`,
		Example: "  syncd reload",
	}
	pid := cmd.Flags().Int("pid", 0, cli.PIDFlagHelp)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		cli.RestrictEditedFiles(cmd, f)
		return cli.ReloadOneDaemon(cmd, func() (*control.Client, error) { return newControlClient(f) }, *pid)
	}
	return cmd
}
