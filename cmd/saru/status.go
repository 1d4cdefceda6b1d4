package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"saru/internal/command/console"
	"saru/internal/daemon/cli"
	"saru/internal/daemon/control"
	"saru/internal/saru/api"
	"saru/internal/saru/settings"
	"saru/internal/saru/verdict"
)

func statusCommand(f *cli.Flags) *cobra.Command {
	var all, verbose bool
	cmd := &cobra.Command{
		Use: "status [DIRECTOR]", Short: "Show whether clients are served, by whom, and what is wrong",
		Long: `Show whether clients are served, what is wrong, and which directors serve.

The first line is the verdict on the whole cluster. Each problem follows with
its effect, its cause and a remedy. Then come the virtual IPs, and each
director's role, its part of the clients, its open TCP connections, and for how
long it has been so. DIRECTOR, a name or an address, selects whose view it is.`,
		Example: `  saru status d2
  saru status --watch
  saru status --all --json`,
		Args: acceptAtMostOneDirector,
	}
	cmd.Flags().BoolVar(&all, "all", false, "ask every director for its own verdict and daemons")
	cmd.Flags().BoolVar(&verbose, "verbose", false, "also show daemons, keys, trackers, buckets, quorum, lease and filter")
	return cli.MakeWatchable(cmd, func(args []string) (cli.Query, error) {
		t, err := resolveTargetDirector(cmd.Context(), f, args)
		history := &api.EventHistory{Feed: t.newEventFeed()}
		asJSON, _ := cmd.Flags().GetBool("json") // MakeWatchable has added the flag.
		return func(ctx context.Context) (cli.Response, error) {
			if all {
				c, err := t.ClusterStatus(ctx)
				return &api.ClusterScreen{ClusterStatus: c, IsVerbose: verbose}, err
			}
			st, err := t.Status(ctx, t.name)
			screen := &api.StatusScreen{Status: st, IsVerbose: verbose, IsForScript: !cli.IsTerminal(cmd.OutOrStdout())}
			if err != nil || asJSON {
				return screen, err
			}
			screen.Directors = askDirectors(ctx, t.Client)
			if !verbose && st.ClusterVerdict().Level != verdict.Healthy {
				// If this fails, the screen makes do with the few events in the status.
				_, _ = history.Update(ctx)
				screen.Changes = history.Summarize()
			}
			return screen, nil
		}, pointToCheckd(err, "explain", args)
	})
}

// askDirectors returns the statuses of those directors that answer soon, with their connections.
func askDirectors(ctx context.Context, c api.Client) []api.DirectorReport {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	c.CountsConns = true
	cluster, err := c.ClusterStatus(ctx)
	if err != nil {
		return nil
	}
	return cluster.Directors
}

// healthCommand returns 'saru health', which is meant for monitoring and scripts.
func healthCommand(f *cli.Flags) *cobra.Command {
	var icinga bool
	cmd := &cobra.Command{
		Use:   "health",
		Short: "Give the verdict in one line and an exit status, for monitoring",
		Long: `Report in one line whether clients are served, and what is wrong. The verdict
covers all directors with their saru, syncd and checkd, and the real servers.
'saru status' shows the same verdict at more length. A director that is cut off
knows only itself, so let your monitoring ask each director.

Exit status:
  0  healthy: all expected directors are ready, and none has a problem
  1  degraded: no client is known to fail, but something needs care
  2  not served: some or all clients get nothing or reach two
     directors; or the saru on this director does not answer
  3  only with --icinga: permission is denied, which otherwise gives 2`,
		Example: `  saru health
  saru health --icinga`,
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			h := queryHealth(cmd.Context(), f)
			line := h.Line()
			if icinga {
				line = h.NagiosPluginLine()
			} else if h.Level == api.HealthUnknown {
				h.Level = api.ClientsUnserved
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
	cmd.Flags().BoolVar(&icinga, "icinga", false, "print it as a plugin of Icinga or Nagios, with performance data")
	return cmd
}

func queryHealth(ctx context.Context, f *cli.Flags) api.Health {
	ctx, cancel := context.WithTimeout(ctx, cli.RequestTimeout)
	defer cancel()
	var st api.Status
	c, err := newControlClient(f)
	if err == nil {
		err = c.Get(ctx, "/status", &st)
	}
	switch {
	case errors.Is(err, os.ErrPermission):
		return api.Health{Level: api.HealthUnknown, Reason: err.Error()}
	case err != nil:
		return api.Health{Level: api.ClientsUnserved, Reason: "no answer: " + err.Error()}
	}
	return st.Health()
}

func webCommand(f *cli.Flags) *cobra.Command {
	var listen, syncdSocket, checkdSocket string
	cmd := &cobra.Command{
		Use: "web", Args: cli.NoArgs,
		Short: "Serve a console for a browser, until Ctrl-C",
		Long: `Serve a console for a browser, until Ctrl-C. It shows the directors, the
connections, the real servers and the last changes, and can drain, undrain,
freeze and move.

The printed address contains a token; treat it as a password. The console
listens only on loopback, so use 'ssh -L' from another machine.`,
		Example: `  saru web
  ssh -t -L 9644:127.0.0.1:9644 root@d1 saru web`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			local, err := resolveTargetDirector(cmd.Context(), f, nil)
			if err != nil {
				return err
			}
			sockets := settings.DefaultFile().Control
			// A broken file must not disable the console.
			if cfg, err := settings.Read(f.ConfigPath); err == nil {
				sockets = cfg.File.Control
			}
			c := console.Console{
				Saru:   local.Client,
				Syncd:  control.NewClient(cmp.Or(syncdSocket, sockets.SyncdSocket)),
				Checkd: control.NewClient(cmp.Or(checkdSocket, sockets.CheckdSocket)),
			}
			return c.Run(cmd.Context(), listen, cmd.OutOrStdout())
		},
	}
	cmd.Flags().StringVar(&listen, "listen", "127.0.0.1:9644", "a `port`, or a loopback address with a port; 0 for any free port")
	cmd.Flags().StringVar(&syncdSocket, "syncd", "", "syncd's control `socket` (default: control.syncd of the configuration)")
	cmd.Flags().StringVar(&checkdSocket, "checkd", "", "checkd's control `socket` (default: control.checkd of the configuration)")
	return cmd
}
