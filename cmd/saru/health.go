package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"saru/internal/cli"
	"saru/internal/saru/api"
)

// healthCommand returns the command that monitoring and scripts ask.
func healthCommand(f *cli.Flags) *cobra.Command {
	var icinga bool
	cmd := &cobra.Command{
		Use:   "health",
		Short: "Report in one line whether clients are served; exit with status 0, 1 or 2",
		Long: `Report in one line whether clients are served, and what is wrong.

The exit status is 0 if all is well, 1 if all clients are served but something
needs attention, and 2 if clients are not served or the daemon does not answer.`,
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			h := health(cmd.Context(), f)
			line := h.Line()
			if icinga {
				line = h.PluginLine()
			} else if h.Level == api.Unknown {
				h.Level = api.Unserved
			}
			if _, err := fmt.Fprintln(cmd.OutOrStdout(), strings.ReplaceAll(line, "\n", "; ")); err != nil {
				return err
			}
			if h.Level == api.Healthy {
				return nil
			}
			return cli.ExitError(h.Level)
		},
	}
	cmd.Flags().BoolVar(&icinga, "icinga", false, "print it as a plugin of Icinga or Nagios, with performance data; status 3 if permission is denied")
	return cmd
}

func health(ctx context.Context, f *cli.Flags) api.Health {
	ctx, cancel := context.WithTimeout(ctx, cli.RequestTimeout)
	defer cancel()
	var st api.Status
	c, err := client(f)
	if err == nil {
		err = c.Get(ctx, "/status", &st)
	}
	switch {
	case errors.Is(err, os.ErrPermission):
		return api.Health{Level: api.Unknown, Why: err.Error()}
	case err != nil:
		return api.Health{Level: api.Unserved, Why: "no answer: " + err.Error()}
	}
	return st.Health()
}
