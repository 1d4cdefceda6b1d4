package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"saru/internal/cli"
	"saru/internal/eventlog"
	"saru/internal/printable"
	"saru/internal/saru/api"
	"saru/internal/task"
)

func eventsCommand(f *cli.Flags) *cobra.Command {
	var asJSON, follow, all bool
	cmd := &cobra.Command{
		Use: "events [DIRECTOR]", Short: "List the last 1,000 changes of states, masters and shares, with their causes",
		Args: acceptAtMostOneDirector,
		RunE: func(cmd *cobra.Command, args []string) error {
			t, err := resolveTargetDirector(cmd.Context(), f, args)
			if err != nil {
				return err
			}
			if all || t.name != "" {
				return printEventFeed(cmd, &api.EventFeed{Client: t.Client, OnlyDirector: t.name}, follow, asJSON)
			}
			return cli.PrintEvents(cmd, t.LocalDaemon, follow, asJSON, func() cli.Response { return new(eventlog.Event) })
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print one JSON object a line")
	cmd.Flags().BoolVar(&follow, "follow", false, "keep printing new events")
	cmd.Flags().BoolVar(&all, "all", false, "merge the events of all directors")
	return cmd
}

// printEventFeed prints the events of several directors. Without follow, a director that does
// not answer is an error. With follow, it polls every second and only warns of such directors.
// Even the local director may then restart, provided that it answered the first request.
func printEventFeed(cmd *cobra.Command, feed *api.EventFeed, follow, asJSON bool) error {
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
			err = printDirectorEvent(cmd.OutOrStdout(), events[i], asJSON)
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

func printDirectorEvent(w io.Writer, e api.Event, asJSON bool) error {
	if asJSON {
		return json.NewEncoder(w).Encode(e)
	}
	if e.ShareID != 0 {
		e.Text = fmt.Sprintf("share %d: %s", e.ShareID, e.Text)
	}
	e.Text = "[" + e.Director + "] " + e.Text
	return cli.PrintResponse(w, &e, false)
}
