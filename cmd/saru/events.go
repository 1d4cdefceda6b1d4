package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"saru/internal/base/printable"
	"saru/internal/base/task"
	"saru/internal/daemon/cli"
	"saru/internal/daemon/control"
	"saru/internal/daemon/eventlog"
	"saru/internal/saru/api"
	"saru/internal/saru/verdict/changes"
)

func eventsCommand(f *cli.Flags) *cobra.Command {
	var asJSON, follow, all, verbose bool
	var sinceText string
	cmd := &cobra.Command{
		Use: "events [DIRECTOR]", Short: "List failures, drains and restarts, and where the clients went",
		Long: `List what happened to the cluster, one line for each change: first the cause,
then where the clients went. A failure is marked with "!".

The lines sum up the last 1,000 events of each share, as this director or
DIRECTOR has logged them since its start. --verbose and --json list these
events. Older changes are in the log, which 'journalctl -u saru' shows.
With --all, the exit status is 1 if a director does not answer.`,
		Example: `  saru events d2
  saru events --since 12h
  saru events --all --follow`,
		Args: acceptAtMostOneDirector,
		RunE: func(cmd *cobra.Command, args []string) error {
			since, err := parseSince(sinceText, time.Now())
			if err != nil {
				return err
			}
			t, err := resolveTargetDirector(cmd.Context(), f, args)
			if err != nil {
				return err
			}
			feed := t.newEventFeed()
			feed.OnlyLocal = feed.OnlyLocal && !all
			switch {
			case !verbose && !asJSON:
				return printChanges(cmd, feed, since, follow)
			case !feed.OnlyLocal || !since.IsZero() || hasSeveralShares(cmd.Context(), t):
				return printEventFeed(cmd, &feed, since, follow, asJSON)
			}
			// A single log can be streamed, which spares a script the feed's delay.
			return cli.PrintEvents(cmd, t.LocalDaemon, follow, asJSON, func() cli.Response { return new(eventlog.Event) })
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print the protocol's events, one JSON object a line")
	cmd.Flags().BoolVar(&verbose, "verbose", false, "print the protocol's events instead of one line for each change")
	cmd.Flags().BoolVar(&follow, "follow", false, "keep printing new events")
	cmd.Flags().BoolVar(&all, "all", false, "merge the events of all directors")
	cmd.Flags().StringVar(&sinceText, "since", "", "begin at this `time`: an age such as 12h, or 03:00, 2026-01-31, yesterday")
	return cmd
}

func hasSeveralShares(ctx context.Context, t targetDirector) bool {
	st, err := t.Status(ctx, t.name)
	return err == nil && len(st.Shares) > 1
}

// pointToOlderEvents tells a person where the changes are that the daemon does not have.
func pointToOlderEvents(cmd *cobra.Command, events []api.Event, since time.Time) {
	if len(events) == 0 || since.IsZero() && !cli.IsTerminal(cmd.OutOrStdout()) {
		return
	}
	if first := events[0].Time; first.After(since) {
		fmt.Fprintf(cmd.ErrOrStderr(), "saru has the events since %s; for older ones run 'journalctl -u saru'\n", first.Local().Format(time.DateTime))
	}
}

// printChanges prints one line for each change of the cluster. With follow, a line is printed
// once its consequences are known.
func printChanges(cmd *cobra.Command, feed api.EventFeed, since time.Time, follow bool) error {
	history := api.EventHistory{Feed: feed}
	var follower changes.Follower
	var summary []changes.Change
	printAll := func(all []changes.Change) (err error) {
		for i := 0; i < len(all) && err == nil; i++ {
			if !all[i].Time.Before(since) {
				err = api.PrintChange(cmd.OutOrStdout(), all[i])
			}
		}
		return err
	}
	err := pollEvents(cmd, follow, !feed.OnlyLocal, history.Update, func() error {
		if summary == nil {
			pointToOlderEvents(cmd, history.Events, since)
		}
		summary = history.Summarize()
		return printAll(follower.Next(summary, time.Now()))
	})
	// No further event will come, so what is still held back is complete.
	return errors.Join(err, printAll(follower.Flush(summary)))
}

// printEventFeed prints the protocol's events of several directors or shares.
func printEventFeed(cmd *cobra.Command, feed *api.EventFeed, since time.Time, follow, asJSON bool) error {
	var events []api.Event
	fetch := func(ctx context.Context) (missing []error, err error) {
		events, missing, err = feed.Next(ctx)
		return missing, err
	}
	return pollEvents(cmd, follow, !feed.OnlyLocal, fetch, func() (err error) {
		for i := 0; i < len(events) && err == nil; i++ {
			if !events[i].Time.Before(since) {
				err = printDirectorEvent(cmd.OutOrStdout(), events[i], asJSON)
			}
		}
		return err
	})
}

// pollEvents calls fetch and then show. Without follow, a director that does not answer is an
// error. With follow, it repeats every second and only warns of such directors. If
// outlivesDaemon is true, even the local director may restart after the first request.
func pollEvents(cmd *cobra.Command, follow, outlivesDaemon bool, fetch func(context.Context) (missing []error, err error), show func() error) error {
	ctx := cmd.Context()
	down := false
	for pause := time.Duration(0); task.Pause(ctx, pause); pause = time.Second {
		missing, err := fetch(ctx)
		if ctx.Err() != nil {
			break
		}
		wasDown := down
		down = err != nil && pause > 0
		if down {
			if !outlivesDaemon && errors.Is(err, control.ErrNotRunning) {
				return errors.New("the daemon has stopped")
			}
			if !wasDown {
				missing = []error{err}
			}
			err = nil
		}
		if err == nil {
			err = show()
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
