package main

import (
	"github.com/spf13/cobra"

	"saru/internal/cli"
	"saru/internal/eventlog"
	"saru/internal/saru/api"
)

func eventsCommand(f *cli.Flags) *cobra.Command {
	var asJSON, follow, all bool
	cmd := &cobra.Command{
		Use: "events [DIRECTOR]", Short: "List the last 1,000 changes of states, masters and shares, with their causes",
		Args: oneDirector,
		RunE: func(cmd *cobra.Command, args []string) error {
			t, err := findTarget(cmd.Context(), f, args)
			if err != nil {
				return err
			}
			if all || t.name != "" {
				return printFeed(cmd, &api.Feed{Client: t.Client, Only: t.name}, follow, asJSON)
			}
			return cli.PrintEvents(cmd, t.Local, follow, asJSON, func() cli.Response { return new(eventlog.Event) })
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print one JSON object a line")
	cmd.Flags().BoolVar(&follow, "follow", false, "keep printing new events")
	cmd.Flags().BoolVar(&all, "all", false, "merge the events of all directors")
	return cmd
}
