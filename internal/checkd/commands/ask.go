package commands

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"saru/internal/checkd/api"
	"saru/internal/config"
	"saru/internal/daemon/cli"
	"saru/internal/daemon/control"
	"saru/internal/daemon/eventlog"
)

// requestTimeout bounds a request to the daemon. It is long, because the daemon may have to
// wait for a slow name server.
const requestTimeout = time.Minute

// A remoteDaemon sends commands to the running checkd, whose control socket it finds through
// the command-line flags.
type remoteDaemon struct{ *cli.Flags }

func (d remoteDaemon) statusCommand() *cobra.Command {
	return cli.StatusCommand(&cobra.Command{
		Short: "Show the services and their real servers",
		Long: `Show what is wrong, the other directors' checkd, and the drains and forced
verdicts in force. Then list each service with its real servers: their states,
weights and connections, and why a server is down.`,
		Example: `  checkd status
  checkd status --watch`,
	}, d.client, func() cli.Response { return new(api.Status) })
}

// serverHelp ends the help of the commands that select real servers.
const serverHelp = `

SERVER is an address or a host name, with or without a port. With --service
and no SERVER, the command acts on all servers of that service.`

func (d remoteDaemon) explainCommand() *cobra.Command {
	return makeServerCommand(&cobra.Command{
		Use: "explain", Short: "Show why a real server is up or down",
		Long: `Show why a real server has its weight, which directors check it, and the last
ten results on this director.`,
		Example: `  checkd explain 10.9.0.21
  checkd explain --service 10.9.0.100:80`,
	}, d.explain)
}

func (d remoteDaemon) forceCommand() *cobra.Command {
	force := &cobra.Command{
		Use: "force up|down [SERVER[:PORT]]", Short: "Overrule the checks of a real server",
		Long: `Overrule the checks of a real server on all directors, until 'checkd undrain'.
For maintenance use 'checkd drain', which lets connections finish.`,
		Example: `  checkd force up 10.9.0.21
  checkd force down 10.9.0.21:80`,
		Args: func(c *cobra.Command, _ []string) error { return cli.ArgumentErrorf(c, "up or down must come first") },
		// Without a RunE, cobra would print the help instead of asking Args.
		RunE: func(*cobra.Command, []string) error { return nil },
	}
	force.AddCommand(
		makeServerCommand(&cobra.Command{
			Use: "up", Short: "Count a real server as healthy",
			Long: `Count a real server as healthy on all directors, whatever its checks say, until
'checkd undrain'. Use it while a check is wrong.

In a service with primary = true, this makes the server the primary. After
'checkd undrain' it keeps the clients for as long as its check passes.`,
			Example: `  checkd force up 10.9.0.21`,
		}, d.newPostAction("/force/up")),
		makeServerCommand(&cobra.Command{
			Use: "down", Short: "Count a real server as failed",
			Long: `Count a real server as failed on all directors, whatever its checks say, until
'checkd undrain'. Use it for a fault that no check sees.`,
			Example: `  checkd force down 10.9.0.21`,
		}, d.newPostAction("/force/down")))
	return force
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
	return cli.NewDaemonClient("checkd", socket, d.ConfigPath), err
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

// makeServerCommand completes c, which has a name and its help, so that it applies act to the
// servers that its arguments select.
func makeServerCommand(c *cobra.Command, act serverAction) *cobra.Command {
	var s api.ServerSelection
	c.Use += " [SERVER[:PORT]]"
	c.Long += serverHelp
	c.Args = cli.ArgsAsInUse
	c.Flags().StringVar(&s.Service, "service", "", "only in this `service`: ADDRESS:PORT, mark or name")
	asJSON := c.Flags().Bool("json", false, "print JSON")
	c.RunE = func(c *cobra.Command, args []string) error {
		// An empty argument is an unset variable of a script, and would select all servers.
		if len(args) == 1 && strings.TrimSpace(args[0]) == "" || len(args) == 0 && s.Service == "" {
			return cli.ArgumentErrorf(c, "name one real server, or a service with --service")
		}
		if len(args) == 1 {
			s.Server = args[0]
		}
		e, err := act(c.Context(), s)
		// Whatever its words and its release, the refusal of a server repeats the argument.
		isServerRefused := config.ExitStatus(err) == config.BadInputStatus && strings.Contains(err.Error(), s.Server)
		if isServerRefused && s.Service == "" && strings.HasSuffix(c.Name(), "drain") {
			return fmt.Errorf("%w; for a director use 'saru %s %s'", err, c.Name(), s.Server)
		}
		if err != nil {
			return err
		}
		return cli.PrintResponse(c.OutOrStdout(), &e, *asJSON)
	}
	return c
}

func (d remoteDaemon) reloadCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "reload", Args: cli.NoArgs,
		Short: "Read checkd's configuration again",
		Long: `Read checkd's configuration again, together with all directors that have the
same one. A file with an error changes nothing. An ldirectord.cf is also reread
when it changes. 'saru reload' reloads all three daemons.`,
		Example: `  checkd reload`,
	}
	asJSON := c.Flags().Bool("json", false, "print JSON")
	c.RunE = func(c *cobra.Command, _ []string) error {
		cli.RestrictEditedFiles(c, d.Flags)
		var now api.Configuration
		if err := d.call(c.Context(), "/reload", struct{}{}, &now); err != nil {
			return err
		}
		return cli.PrintResponse(c.OutOrStdout(), &now, *asJSON)
	}
	return c
}

func (d remoteDaemon) eventsCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "events", Args: cli.NoArgs,
		Short: "List when real servers went down and came up",
		Long: `List the last 1,000 events since checkd's start: real servers that went down or
came up, drains, reloads, and repairs of the kernel's table.`,
		Example: `  checkd events --follow`,
	}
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
