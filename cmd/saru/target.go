package main

import (
	"cmp"
	"context"

	"github.com/spf13/cobra"

	"saru/internal/cli"
	"saru/internal/config"
	"saru/internal/control"
	"saru/internal/saru/api"
	"saru/internal/saru/settings"
)

// newControlClient returns a client of the socket that --socket or the configuration names.
func newControlClient(f *cli.Flags) (*control.Client, error) {
	if f.ControlSocket != "" {
		return control.NewClient(f.ControlSocket), nil
	}
	socket, err := settings.ReadControlSocketPath(f.ConfigPath)
	if err != nil {
		return nil, err
	}
	return control.NewClient(socket), nil
}

// A targetDirector is the director that a command is meant for.
type targetDirector struct {
	api.Client
	// name is "" for the local director.
	name string
}

func (t targetDirector) String() string { return cmp.Or(t.name, "this director") }

// resolveTargetDirector returns the director that args name, or the local one if there are none.
func resolveTargetDirector(ctx context.Context, f *cli.Flags, args []string) (t targetDirector, err error) {
	if t.LocalDaemon, err = newControlClient(f); err == nil && len(args) > 0 {
		t.name, err = t.ResolveDirectorName(ctx, args[0])
	}
	return t, err
}

// acceptAtMostOneDirector accepts the name of one director, or no argument.
func acceptAtMostOneDirector(cmd *cobra.Command, args []string) error {
	switch {
	case len(args) > 1:
		return config.Invalidf("'%s' takes one director at a time", cmd.CommandPath())
	case len(args) == 1 && cmd.Flags().Changed("all"):
		return config.Invalidf("give either a director or --all")
	}
	return nil
}
