package main

import (
	"github.com/spf13/cobra"

	"saru/internal/cli"
	"saru/internal/control"
	"saru/internal/saru/preflight"
	"saru/internal/saru/settings"
)

func client(f *cli.Flags) (*control.Client, error) {
	if f.Socket != "" {
		return control.NewClient(f.Socket), nil
	}
	socket, err := settings.Socket(f.Config)
	if err != nil {
		return nil, err
	}
	return control.NewClient(socket), nil
}

func checkCommand(f *cli.Flags) *cobra.Command {
	return &cobra.Command{
		Use: "check", Short: "Check the configuration, the kernel and the LAN", Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := settings.Load(f.Config)
			if err != nil {
				return err
			}
			return preflight.Check(cmd.OutOrStdout(), s)
		},
	}
}
