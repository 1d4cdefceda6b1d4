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

// requestTimeout bounds a request to the daemon. It is long, because the daemon may have to
// wait for a slow name server.
const requestTimeout = time.Minute

// A remoteDaemon sends commands to the running checkd, whose control socket it finds through
// the command-line flags.
type remoteDaemon struct{ *cli.Flags }

func (d remoteDaemon) commands() []*cobra.Command {
	force := &cobra.Command{
		Use: "force", Short: "Overrule the checks of a real server on all directors, until 'enable'",
		RunE: func(*cobra.Command, []string) error {
			return config.Invalidf("write 'force up SERVER' or 'force down SERVER'")
		},
	}
	force.AddCommand(
		d.newServerCommand("up", "Count a real server as healthy", d.newPostAction("/force/up")),
		d.newServerCommand("down", "Count a real server as failed", d.newPostAction("/force/down")))
	return []*cobra.Command{
		cli.StatusCommand("Show the services, their real servers and the peers", d.client, func() cli.Response { return new(api.Status) }),
		d.newServerCommand("explain", "Show why a real server has its weight, with the last results of its checks", d.explain),
		d.newServerCommand("enable", "End a drain, a forced verdict or an agent's word on all directors", d.newPostAction("/enable")),
		d.drainCommand(), d.eventsCommand(), d.reloadCommand(), force,
	}
}

// client returns a client of the daemon's control socket. It works while the configuration is
// broken, and if there is none at the default path.
func (d remoteDaemon) client() (*control.Client, error) {
	if d.ControlSocket != "" {
		return control.NewClient(d.ControlSocket), nil
	}
	socket, err := config.ReadSocketPath(d.ConfigPath, api.DefaultSocket)
	if d.ConfigPath == defaultConfigPath && errors.Is(err, os.ErrNotExist) {
		socket, err = api.DefaultSocket, nil
	}
	return control.NewClient(socket), err
}

// call posts in, or gets the resource if in is nil, and decodes the answer into out.
func (d remoteDaemon) call(ctx context.Context, resource string, in, out any) error {
	c, err := d.client()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if in == nil {
		return control.MarkBadRequestAsInvalid(c.Get(ctx, resource, out))
	}
	return control.MarkBadRequestAsInvalid(c.Post(ctx, resource, in, out))
}

// A serverAction does something to real servers, and returns their state.
type serverAction func(context.Context, api.ServerSelection) (api.ServerExplanation, error)

func (d remoteDaemon) explain(ctx context.Context, s api.ServerSelection) (e api.ServerExplanation, err error) {
	err = d.call(ctx, s.ExplainPath(), nil, &e)
	return e, err
}

func (d remoteDaemon) newPostAction(resource string) serverAction {
	return func(ctx context.Context, s api.ServerSelection) (e api.ServerExplanation, err error) {
		err = d.call(ctx, resource, s, &e)
		return e, err
	}
}

// newServerCommand returns a command that applies act to the servers that its arguments
// select.
func (d remoteDaemon) newServerCommand(name, short string, act serverAction) *cobra.Command {
	var s api.ServerSelection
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

func (d remoteDaemon) reloadCommand() *cobra.Command {
	c := &cobra.Command{Use: "reload", Short: "Read the configuration again, on all directors that have the same one", Args: cli.NoArgs}
	asJSON := c.Flags().Bool("json", false, "print JSON")
	c.RunE = func(c *cobra.Command, _ []string) error {
		var now api.Configuration
		if err := d.call(c.Context(), "/reload", struct{}{}, &now); err != nil {
			return err
		}
		return cli.PrintResponse(c.OutOrStdout(), &now, *asJSON)
	}
	return c
}

func (d remoteDaemon) eventsCommand() *cobra.Command {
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
