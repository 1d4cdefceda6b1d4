package commands

import (
	"context"
	"errors"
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
	"saru/internal/daemon/cli"
)

func (d remoteDaemon) drainCommand() (c *cobra.Command) {
	var wait time.Duration
	var strict bool
	c = makeServerCommand(&cobra.Command{
		Use: "drain", Short: "Give a real server no new clients, for maintenance",
		Long: `Give a real server no new connections on any director, until 'checkd undrain'.
Its open connections go on. For a director use 'saru drain'.

If a service would have no working server left, the command warns. On a
terminal it asks first.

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
			if err := d.confirmDrain(ctx, c, s); err != nil {
				return api.ServerExplanation{}, err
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

// confirmDrain warns if a drain would take a service's last working servers. It returns an error if the
// operator declines.
func (d remoteDaemon) confirmDrain(ctx context.Context, c *cobra.Command, s api.ServerSelection) error {
	selected, err := d.explain(ctx, s)
	if err != nil {
		return err
	}
	var all api.Status
	if err := d.call(ctx, "/status", nil, &all); err != nil {
		return err
	}
	emptied := listEmptiedServices(all.Services, selected.Services)
	if emptied == nil {
		return nil
	}
	c.PrintErrf("warning: this drain leaves no working real server for %s\n", printable.JoinAbbreviated(emptied))
	if cli.IsInteractive(c.InOrStdin(), c.ErrOrStderr()) && !cli.Confirm(ctx, c.InOrStdin(), c.ErrOrStderr(), "Drain anyway?") {
		return errors.New("nothing was drained; 'checkd status' shows the other servers")
	}
	return nil
}

// listEmptiedServices returns the services whose clients have only the selected servers.
func listEmptiedServices(all, selected []api.Service) (ids []string) {
	works := func(r api.Server) bool {
		isIdleBackup := r.State == api.ServerFallback && r.DNSName != ""
		return r.State == api.ServerUp || r.State == api.ServerUnchecked && r.Weight > 0 || isIdleBackup
	}
	serversByService := map[string][]api.Server{}
	for _, service := range all {
		serversByService[service.ID] = service.Servers
	}
	for _, service := range selected {
		goesOn := func(r api.Server) bool {
			return works(r) && !slices.ContainsFunc(service.Servers, func(drained api.Server) bool { return drained.Address == r.Address })
		}
		// A failed server has clients while its service fails open.
		hasClients := func(r api.Server) bool { return r.Weight > 0 }
		if slices.ContainsFunc(service.Servers, hasClients) && !slices.ContainsFunc(serversByService[service.ID], goesOn) {
			ids = append(ids, service.ID)
		}
	}
	return ids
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
