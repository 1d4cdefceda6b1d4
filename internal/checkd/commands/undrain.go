package commands

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"saru/health"
	"saru/internal/base/task"
	"saru/internal/checkd/api"
)

const undrainPollInterval = 250 * time.Millisecond

func (d remoteDaemon) undrainCommand() *cobra.Command {
	var wait time.Duration
	c := makeServerCommand(&cobra.Command{
		Use: "undrain", Aliases: []string{"enable"}, Short: "End a drain or a forced verdict (also called enable)",
		Long: `Let the checks decide again whether a real server gets clients, on all
directors. This ends a drain, a forced verdict, and what the server's agent has
asked for. For a director use 'saru undrain'.

With --wait, the command returns when the server has passed a new check and is
up, and fails after that time; the drain has ended all the same.`,
		Example: `  checkd undrain 10.9.0.21
  checkd undrain 10.9.0.21 --wait 2m`,
	}, func(ctx context.Context, s api.ServerSelection) (api.ServerExplanation, error) {
		if wait <= 0 {
			return d.newPostAction("/enable")(ctx, s)
		}
		return d.undrainAndWait(ctx, s, wait)
	})
	c.Flags().DurationVar(&wait, "wait", 0, "wait at most this `time` until the server is up, such as 2m")
	return c
}

// undrainAndWait ends a drain only when the verdicts are newer than the command. A server that was
// restarted a moment ago may count as up for some more checks, although it is not.
func (d remoteDaemon) undrainAndWait(ctx context.Context, s api.ServerSelection, wait time.Duration) (api.ServerExplanation, error) {
	began := time.Now()
	hasOldPass := func(r api.Server) string { return describeOldPass(r, began) }
	// An error here, such as that of a server which is no longer configured, must not keep the drain.
	_, oldPassErr := d.awaitServers(ctx, s, began.Add(wait), hasOldPass)
	if e, err := d.newPostAction("/enable")(ctx, s); err != nil || oldPassErr != nil {
		return e, cmp.Or(err, oldPassErr)
	}
	return d.awaitServers(ctx, s, began.Add(wait), describeUnlessUp)
}

// awaitServers waits until describe has nothing to say about any selected server.
func (d remoteDaemon) awaitServers(ctx context.Context, s api.ServerSelection, end time.Time, describe func(api.Server) string) (api.ServerExplanation, error) {
	for {
		e, err := d.explain(ctx, s)
		var complaints []string
		for _, service := range e.Services {
			for _, r := range service.Servers {
				if text := describe(r); text != "" {
					complaints = append(complaints, fmt.Sprintf("%v in %s %s", r.Address, service.ID, text))
				}
			}
		}
		if err != nil || complaints == nil {
			return e, err
		}
		if time.Now().After(end) || !task.Pause(ctx, undrainPollInterval) {
			return e, fmt.Errorf("%s; the drain has ended, and the checks decide", strings.Join(complaints, ", "))
		}
	}
}

func describeOldPass(r api.Server, since time.Time) (text string) {
	for _, check := range r.Checks {
		if check.Kind == "agent" {
			continue
		}
		if check.Verdict == health.Down.String() {
			return ""
		}
		if last := len(check.RecentResults) - 1; last < 0 || check.RecentResults[last].Time.Before(since) || check.RecentResults[last].Error != "" {
			text = "has not passed check " + check.Name + " since the command began"
		}
	}
	return text
}

func describeUnlessUp(r api.Server) string {
	// A server with weight 0 in the configuration is not meant to take clients.
	if r.ConfiguredWeight == 0 || r.State == api.ServerUp || r.State == api.ServerStandby || r.State == api.ServerFallback {
		return ""
	}
	return strings.TrimSuffix("is "+r.State+": "+r.StateCause, ": ")
}
