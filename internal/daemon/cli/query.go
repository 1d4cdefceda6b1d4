package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"saru/internal/base/printable"
	"saru/internal/daemon/control"
)

// RequestTimeout is how long a command such as "status" waits for the daemon's answer.
const RequestTimeout = 5 * time.Second

// NewDaemonClient returns a client of a daemon's socket. If no daemon answers, its error says
// how to start the daemon, or how to set it up if there is no file at configPath.
func NewDaemonClient(daemon, socket, configPath string) *control.Client {
	c := control.NewClient(socket)
	c.NotRunningAdvice = fmt.Sprintf("start it with 'systemctl start %s'; if it does not start, '%[1]s check' says why", daemon)
	if _, err := os.Stat(configPath); errors.Is(err, os.ErrNotExist) {
		c.NotRunningAdvice = "there is no " + configPath + " either; set up a cluster with 'saru init'"
	}
	return c
}

// A Response is a daemon's JSON response that can also be printed as text.
type Response interface {
	Print(w io.Writer) error
}

// PrintResponse writes a response as JSON or as text.
func PrintResponse(w io.Writer, a Response, asJSON bool) error {
	if !asJSON {
		var b bytes.Buffer
		if err := a.Print(&b); err != nil {
			return err
		}
		text := printable.Text(b.String())
		// In a pipe each fact stays on one line, for grep.
		if s, terminal := terminalSizeOf(w); terminal {
			text = s.foldLongLines(text)
		}
		_, err := io.WriteString(w, text)
		return err
	}
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	enc.SetEscapeHTML(false)
	return enc.Encode(a)
}

// StatusCommand completes cmd, which has the help, as the command "status". It asks the daemon
// that client finds.
// newStatus returns an empty Response to decode into.
func StatusCommand(cmd *cobra.Command, client func() (*control.Client, error), newStatus func() Response) *cobra.Command {
	cmd.Use, cmd.Args = "status", NoArgs
	return MakeWatchable(cmd, func([]string) (Query, error) {
		c, err := client()
		return func(ctx context.Context) (Response, error) {
			st := newStatus()
			return st, c.Get(ctx, "/status", st)
		}, err
	})
}

// A Query sends one request to a daemon.
type Query func(context.Context) (Response, error)

// MakeWatchable makes cmd print the response to a query, and adds the flags --json and
// --watch. prepare returns the query for cmd's arguments.
func MakeWatchable(cmd *cobra.Command, prepare func(args []string) (Query, error)) *cobra.Command {
	var asJSON, watch bool
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		q, err := prepare(args)
		if err != nil {
			return err
		}
		if watch {
			return q.printEverySecond(cmd.Context(), cmd.OutOrStdout(), asJSON)
		}
		return q.print(cmd.Context(), cmd.OutOrStdout(), asJSON)
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	cmd.Flags().BoolVar(&watch, "watch", false, "print again every second, cut to the terminal")
	return cmd
}

func (q Query) print(ctx context.Context, w io.Writer, asJSON bool) error {
	ctx, cancel := context.WithTimeout(ctx, RequestTimeout)
	defer cancel()
	st, err := q(ctx)
	if err != nil {
		return err
	}
	return PrintResponse(w, st, asJSON)
}

// printEverySecond prints the response every second until ctx ends. On a terminal each one
// overwrites the one before.
func (q Query) printEverySecond(ctx context.Context, w io.Writer, asJSON bool) error {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		var b bytes.Buffer
		if err := q.print(ctx, &b, asJSON); err != nil && ctx.Err() == nil {
			fmt.Fprintln(&b, formatErrorOnOneLine(err))
		}
		if ctx.Err() != nil {
			return nil
		}
		text := b.String()
		if s, terminal := terminalSizeOf(w); terminal && !asJSON {
			text = s.renderFrame(text)
		}
		if _, err := io.WriteString(w, text); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// PrintEvents prints a daemon's events, and with follow also future ones. newEvent returns an
// empty event to decode into.
func PrintEvents(cmd *cobra.Command, c *control.Client, follow, asJSON bool, newEvent func() Response) error {
	ctx, resource := cmd.Context(), "/events"
	if follow {
		resource += "?follow=1"
	} else {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, RequestTimeout)
		defer cancel()
	}
	body, err := c.Do(ctx, "GET", resource, nil)
	if err != nil {
		return err
	}
	defer body.Close()
	err = copyEvents(cmd.OutOrStdout(), body, asJSON, newEvent)
	if cmd.Context().Err() != nil {
		// The user has interrupted the command.
		return nil
	}
	if follow && err == nil {
		return errors.New("the daemon has stopped")
	}
	return err
}

func copyEvents(w io.Writer, body io.Reader, asJSON bool, newEvent func() Response) error {
	if asJSON {
		_, err := io.Copy(w, body)
		return err
	}
	for dec := json.NewDecoder(body); ; {
		e := newEvent()
		switch err := dec.Decode(e); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return fmt.Errorf("events: %w", err)
		}
		if err := PrintResponse(w, e, false); err != nil {
			return err
		}
	}
}
