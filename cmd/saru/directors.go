package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"saru/internal/cli"
	"saru/internal/config"
	"saru/internal/printable"
	"saru/internal/saru/api"
	"saru/internal/task"
)

// A target is the director that a command is meant for.
type target struct {
	api.Client
	name string // "" for the local one
}

func (t target) String() string { return cmp.Or(t.name, "this director") }

// findTarget returns the director that args name, or the local one if there are none.
func findTarget(ctx context.Context, f *cli.Flags, args []string) (t target, err error) {
	if t.Local, err = client(f); err == nil && len(args) > 0 {
		t.name, err = t.Resolve(ctx, args[0])
	}
	return t, err
}

// oneDirector accepts one director or none.
func oneDirector(cmd *cobra.Command, args []string) error {
	switch {
	case len(args) > 1:
		return config.Invalidf("'%s' takes one director at a time", cmd.CommandPath())
	case len(args) == 1 && cmd.Flags().Changed("all"):
		return config.Invalidf("give either a director or --all")
	}
	return nil
}

func statusCommand(f *cli.Flags) *cobra.Command {
	var all bool
	cmd := &cobra.Command{Use: "status [DIRECTOR]", Short: "Show the cluster's members, their states and shares, and any faults", Args: oneDirector}
	cmd.Flags().BoolVar(&all, "all", false, "ask every director for its own state and faults")
	return cli.MakeWatchable(cmd, func(args []string) (cli.Query, error) {
		t, err := findTarget(cmd.Context(), f, args)
		return func(ctx context.Context) (cli.Response, error) {
			if all {
				return t.Cluster(ctx)
			}
			return t.Status(ctx, t.name)
		}, err
	})
}

// printFeed prints other directors' events. Without follow, a missing director is an error.
// With follow even the local one may restart, once it has answered.
func printFeed(cmd *cobra.Command, feed *api.Feed, follow, asJSON bool) error {
	ctx := cmd.Context()
	down := false
	for pause := time.Duration(0); task.Pause(ctx, pause); pause = time.Second {
		events, missing, err := feed.Next(ctx)
		if ctx.Err() != nil {
			break
		}
		wasDown := down
		if down = err != nil && pause > 0; down {
			if !wasDown {
				missing = []error{err}
			}
			err = nil
		}
		for i := 0; i < len(events) && err == nil; i++ {
			err = printEventOf(cmd.OutOrStdout(), events[i], asJSON)
		}
		if err != nil || !follow {
			return errors.Join(append(missing, err)...)
		}
		for _, err := range missing {
			fmt.Fprintln(cmd.ErrOrStderr(), "saru:", printable.Text(err.Error()))
		}
	}
	return nil
}

func printEventOf(w io.Writer, e api.Event, asJSON bool) error {
	if asJSON {
		return json.NewEncoder(w).Encode(e)
	}
	if e.Share != 0 {
		e.Text = fmt.Sprintf("share %d: %s", e.Share, e.Text)
	}
	e.Text = "[" + e.Director + "] " + e.Text
	return cli.PrintResponse(w, &e, false)
}
