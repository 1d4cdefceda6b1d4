package commands

import (
	"context"
	"fmt"
	"net/netip"

	"github.com/spf13/cobra"

	"saru/internal/checkd/api"
	"saru/internal/daemon/cli"
	"saru/internal/daemon/control"
)

func (d remoteDaemon) healthCommand() *cobra.Command {
	return &cobra.Command{
		Use: "health", Args: cli.NoArgs,
		Short: "Give the verdict in one line and an exit status, for monitoring",
		Long: `Report in one line whether all services have real servers, and what is wrong.
Where saru runs, use 'saru health', which includes this.

Exit status:
  0  healthy: no real server is down or drained, and checkd has no problem
  1  degraded: no client is known to fail, but something needs care
  2  not served: a service has no real server that answers, or the checkd
     on this director does not answer`,
		Example: "  checkd health",
		RunE: func(c *cobra.Command, _ []string) error {
			h := d.queryHealth(c.Context())
			if _, err := fmt.Fprintln(c.OutOrStdout(), h.Line()); err != nil || h.Level == api.Healthy {
				return err
			}
			return cli.ExitError(h.Level)
		},
	}
}

func (d remoteDaemon) queryHealth(ctx context.Context) api.Health {
	ctx, cancel := context.WithTimeout(ctx, cli.RequestTimeout)
	defer cancel()
	var summary api.Summary
	var status api.Status
	all := api.SummaryRequest{Addresses: []netip.Prefix{netip.PrefixFrom(netip.IPv4Unspecified(), 0), netip.PrefixFrom(netip.IPv6Unspecified(), 0)}}
	err := d.call(ctx, "/summary", all, &summary)
	// The status would wait for the end of the start.
	if err == nil && !summary.IsStarting {
		err = d.call(ctx, "/status?brief=1", nil, &status)
	}
	switch {
	case control.IsUnknownRoute(err):
		return api.Health{Level: api.Degraded, Reasons: []string{"the checkd that runs here is too old for this request; restart it to finish the upgrade"}}
	case err != nil:
		return api.Health{Level: api.NotServed, Reasons: []string{"no answer: " + err.Error()}}
	}
	return api.JudgeHealth(&summary, status.Problems)
}
