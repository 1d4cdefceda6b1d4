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

// controlClient returns a client of the socket that --socket or the configuration names.
func controlClient(f *cli.Flags) (*control.Client, error) {
	if f.Socket != "" {
		return control.NewClient(f.Socket), nil
	}
	socket, err := settings.Socket(f.Config)
	if err != nil {
		return nil, err
	}
	return control.NewClient(socket), nil
}

// A target is the director that a command is meant for.
type target struct {
	api.Client
	// name is "" for the local director.
	name string
}

func (t target) String() string { return cmp.Or(t.name, "this director") }

// resolveTarget returns the director that args name, or the local one if there are none.
func resolveTarget(ctx context.Context, f *cli.Flags, args []string) (t target, err error) {
	if t.Local, err = controlClient(f); err == nil && len(args) > 0 {
		t.name, err = t.Resolve(ctx, args[0])
	}
	return t, err
}

// atMostOneDirector accepts the name of one director, or no argument.
func atMostOneDirector(cmd *cobra.Command, args []string) error {
	switch {
	case len(args) > 1:
		return config.Invalidf("'%s' takes one director at a time", cmd.CommandPath())
	case len(args) == 1 && cmd.Flags().Changed("all"):
		return config.Invalidf("give either a director or --all")
	}
	return nil
}
