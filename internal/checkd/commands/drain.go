package commands

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"saru/internal/base/printable"
	"saru/internal/base/task"
	"saru/internal/checkd/api"
	"saru/internal/config"
)

func (d remoteDaemon) drainCommand() (c *cobra.Command) {
	var wait time.Duration
	var strict bool
	c = makeServerCommand(&cobra.Command{
		Use: "drain", Short: "Give a real server no new clients, for maintenance",
		Long: `Give a real server no new connections on any director, until 'checkd undrain'.
Its open connections go on. For a director use 'saru drain'.

With --wait, the command returns when the connections have ended on all
directors, and fails after that time; the drain stays in force. A director that
cannot report is named in a warning.`,
		Example: `  checkd drain 10.9.0.21
  checkd drain 10.9.0.21:80 --service 10.9.0.100:80 --wait 10m`,
	},
		func(ctx context.Context, s api.ServerSelection) (api.ServerExplanation, error) {
			if strict && wait <= 0 {
				return api.ServerExplanation{}, config.Invalidf("--strict needs --wait, such as --wait 10m")
			}
			e, err := d.newPostAction("/drain")(ctx, s)
			if err != nil || wait <= 0 {
				return e, err
			}
			e, unknown, err := d.awaitDrain(ctx, s, wait, strict)
			if err == nil && unknown != nil {
				c.PrintErrf("warning: no connection is known to be open, but %s; look there with 'ipvsadm -Ln'\n", strings.Join(unknown, ", "))
			}
			return e, err
		})
	c.Flags().DurationVar(&wait, "wait", 0, "wait at most this `time` for its connections to end on all directors, such as 10m")
	c.Flags().BoolVar(&strict, "strict", false, "with --wait: wait also for directors that cannot report, instead of warning about them")
	return c
}

// awaitDrain waits until no director is known to use the selected servers, and describes the
// directors that cannot report. Those are waited for only with strict, because a drain must
// work while a director is down.
func (d remoteDaemon) awaitDrain(ctx context.Context, s api.ServerSelection, wait time.Duration, strict bool) (api.ServerExplanation, []string, error) {
	users := peersStillUsingServers{}
	for end := time.Now().Add(wait); ; {
		var e api.ServerExplanation
		if err := d.call(ctx, s.ExplainWithPeersPath(), nil, &e); err != nil {
			return e, nil, err
		}
		busy, unknown := users.update(&e)
		if busy == nil && (unknown == nil || !strict) {
			return e, unknown, nil
		}
		if time.Now().After(end) || !task.Pause(ctx, min(wait, time.Second)) {
			return e, nil, fmt.Errorf("%s; the drain stays in force", strings.Join(append(busy, unknown...), ", "))
		}
	}
}

// peersStillUsingServers describes, by their names, the peers that used the servers at their
// latest report. A peer that falls silent stays in the map, because connections outlast a
// checkd.
type peersStillUsingServers map[string]string

// update adds an answer. It describes the directors that use the servers, and those that do not
// report.
func (u peersStillUsingServers) update(e *api.ServerExplanation) (busy, unknown []string) {
	for _, p := range e.Peers {
		switch {
		case p.NoReportReason != "":
			unknown = append(unknown, fmt.Sprintf("%s cannot report (%s)", p.Node, p.NoReportReason))
		case p.Connections > 0:
			u[p.Node] = fmt.Sprintf("%s still open on %s", printable.Count(p.Connections, "connection is", "connections are"), p.Node)
		case p.HasWeight:
			u[p.Node] = p.Node + " still gives it new connections"
		default:
			delete(u, p.Node)
		}
	}
	if n := e.Connections(); n > 0 {
		busy = append(busy, fmt.Sprintf("%s still open on this director", printable.Count(n, "connection is", "connections are")))
	}
	return append(busy, slices.Sorted(maps.Values(u))...), unknown
}
