package main

import (
	"context"
	"errors"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"saru/internal/checkd/api"
	"saru/internal/cli"
	"saru/internal/config"
	"saru/internal/control"
	"saru/internal/eventlog"
)

// answerWithin allows for a name server that is slow.
const answerWithin = time.Minute

// A daemon is the running checkd that the flags name.
type daemon struct{ *cli.Flags }

func (d daemon) commands() []*cobra.Command {
	force := &cobra.Command{
		Use: "force", Short: "Overrule the checks of a real server on all directors, until 'enable'",
		RunE: func(*cobra.Command, []string) error {
			return config.Invalidf("write 'force up SERVER' or 'force down SERVER'")
		},
	}
	force.AddCommand(
		d.selecting("up", "Count a real server as healthy", d.order("/force/up")),
		d.selecting("down", "Count a real server as failed", d.order("/force/down")))
	return []*cobra.Command{
		cli.StatusCommand("Show the services, their real servers and the peers", d.client, func() cli.Response { return new(api.Status) }),
		d.selecting("explain", "Show why a real server has its weight, with the last results of its checks", d.explain),
		d.selecting("enable", "End a drain, a forced verdict or an agent's word on all directors", d.order("/enable")),
		d.drainCommand(), d.eventsCommand(), d.reloadCommand(), force,
	}
}

// client works while the configuration is broken, and without one at the default place.
func (d daemon) client() (*control.Client, error) {
	if d.Socket != "" {
		return control.NewClient(d.Socket), nil
	}
	socket, err := config.ReadSocketPath(d.Config, api.DefaultSocket)
	if d.Config == defaultConfig && errors.Is(err, os.ErrNotExist) {
		socket, err = api.DefaultSocket, nil
	}
	return control.NewClient(socket), err
}

// ask posts in, or gets the resource if in is nil.
func (d daemon) ask(ctx context.Context, resource string, in, out any) error {
	c, err := d.client()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	if in == nil {
		return control.AsInvalid(c.Get(ctx, resource, out))
	}
	return control.AsInvalid(c.Post(ctx, resource, in, out))
}

// An action does something to real servers, and returns their state.
type action func(context.Context, api.Selection) (api.Explanation, error)

func (d daemon) explain(ctx context.Context, s api.Selection) (e api.Explanation, err error) {
	err = d.ask(ctx, s.Explain(), nil, &e)
	return e, err
}

func (d daemon) order(resource string) action {
	return func(ctx context.Context, s api.Selection) (e api.Explanation, err error) {
		err = d.ask(ctx, resource, s, &e)
		return e, err
	}
}

func (d daemon) selecting(name, short string, act action) *cobra.Command {
	var s api.Selection
	c := &cobra.Command{Use: name + " [SERVER[:PORT]]", Short: short}
	c.Flags().StringVar(&s.Service, "service", "", "only in this service: ADDRESS:PORT, mark or name")
	asJSON := c.Flags().Bool("json", false, "print JSON")
	c.RunE = func(c *cobra.Command, args []string) error {
		// An empty argument is an unset variable of a script, and would select all servers.
		if len(args) > 1 || len(args) == 1 && strings.TrimSpace(args[0]) == "" || len(args) == 0 && s.Service == "" {
			return config.Invalidf("name one real server, or a service with --service; see '%s --help'", c.CommandPath())
		}
		if len(args) == 1 {
			s.Server = args[0]
		}
		e, err := act(c.Context(), s)
		if err != nil {
			return err
		}
		return cli.PrintResponse(c.OutOrStdout(), &e, *asJSON)
	}
	return c
}

func (d daemon) reloadCommand() *cobra.Command {
	c := &cobra.Command{Use: "reload", Short: "Read the configuration again, on all directors that have the same one", Args: cli.NoArgs}
	asJSON := c.Flags().Bool("json", false, "print JSON")
	c.RunE = func(c *cobra.Command, _ []string) error {
		var now api.Configuration
		if err := d.ask(c.Context(), "/reload", struct{}{}, &now); err != nil {
			return err
		}
		return cli.PrintResponse(c.OutOrStdout(), &now, *asJSON)
	}
	return c
}

func (d daemon) eventsCommand() *cobra.Command {
	c := &cobra.Command{Use: "events", Short: "List the last 1,000 verdicts, drains, reloads and repairs", Args: cli.NoArgs}
	asJSON := c.Flags().Bool("json", false, "print one JSON object a line")
	follow := c.Flags().Bool("follow", false, "keep printing new events")
	c.RunE = func(c *cobra.Command, _ []string) error {
		client, err := d.client()
		if err != nil {
			return err
		}
		return cli.PrintEvents(c, client, *follow, *asJSON, func() cli.Response { return new(eventlog.Event) })
	}
	return c
}
