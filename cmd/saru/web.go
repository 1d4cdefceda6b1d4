package main

import (
	"cmp"

	"github.com/spf13/cobra"

	"saru/internal/cli"
	"saru/internal/console"
	"saru/internal/control"
	"saru/internal/saru/settings"
)

func webCommand(f *cli.Flags) *cobra.Command {
	var listen, syncdSocket, checkdSocket string
	cmd := &cobra.Command{
		Use: "web", Short: "Serve a console for a browser on loopback, until Ctrl-C", Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			local, err := findTarget(cmd.Context(), f, nil)
			if err != nil {
				return err
			}
			sockets := settings.DefaultFile().Control
			if s, err := settings.Read(f.Config); err == nil { // a broken file must not disable the console
				sockets = s.File.Control
			}
			c := console.Console{
				Saru:   local.Client,
				Syncd:  control.NewClient(cmp.Or(syncdSocket, sockets.Syncd)),
				Checkd: control.NewClient(cmp.Or(checkdSocket, sockets.Checkd)),
			}
			return c.Run(cmd.Context(), listen, cmd.OutOrStdout())
		},
	}
	cmd.Flags().StringVar(&listen, "listen", "127.0.0.1:9644", "a port, or a loopback address with a port; 0 for any free port")
	cmd.Flags().StringVar(&syncdSocket, "syncd", "", "syncd's control socket (default: control.syncd of the configuration)")
	cmd.Flags().StringVar(&checkdSocket, "checkd", "", "checkd's control socket (default: control.checkd of the configuration)")
	return cmd
}
