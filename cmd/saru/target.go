package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"saru/internal/config"
	"saru/internal/daemon/cli"
	"saru/internal/daemon/control"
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
	return cli.NewDaemonClient("saru", socket, f.ConfigPath), nil
}

// A targetDirector is the director that a command is meant for.
type targetDirector struct {
	api.Client
	// name is "" for the local director.
	name string
}

func (t targetDirector) String() string { return cmp.Or(t.name, "this director") }

// newEventFeed returns a feed of the director's own events.
func (t targetDirector) newEventFeed() api.EventFeed {
	return api.EventFeed{Client: t.Client, OnlyDirector: t.name, OnlyLocal: t.name == ""}
}

// resolveTargetDirector returns the director that args name, or the local one if there are none.
func resolveTargetDirector(ctx context.Context, f *cli.Flags, args []string) (t targetDirector, err error) {
	if t.LocalDaemon, err = newControlClient(f); err == nil && len(args) > 0 {
		t.name, err = t.ResolveDirectorName(ctx, args[0])
	}
	return t, err
}

// pointToCheckd adds checkd's command to the error for a name that is no director's, because
// both programs have a drain.
func pointToCheckd(err error, command string, args []string) error {
	if !errors.Is(err, api.ErrNotMember) {
		return err
	}
	return fmt.Errorf("%w; for a real server use 'checkd %s %s'", err, command, strings.TrimSpace(args[0]))
}

// acceptAtMostOneDirector accepts the name of one director, or no argument.
func acceptAtMostOneDirector(cmd *cobra.Command, args []string) error {
	if len(args) == 1 && cmd.Flags().Changed("all") {
		return config.Invalidf("give either a director or --all")
	}
	return cli.ArgsAsInUse(cmd, args)
}
