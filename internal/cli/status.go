package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"saru/internal/control"
	"saru/internal/printable"
)

// RequestTimeout is how long a daemon may take for a short answer.
const RequestTimeout = 5 * time.Second

// An Response is a daemon's JSON answer that can also be printed as text.
type Response interface {
	Print(w io.Writer) error
}

// PrintResponse writes an answer as JSON or as text.
func PrintResponse(w io.Writer, a Response, asJSON bool) error {
	if !asJSON {
		var b bytes.Buffer
		if err := a.Print(&b); err != nil {
			return err
		}
		_, err := io.WriteString(w, printable.Text(b.String()))
		return err
	}
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	enc.SetEscapeHTML(false)
	return enc.Encode(a)
}

// StatusCommand returns the command "status", which asks the daemon that
// client finds. empty returns a new Answer to decode into.
func StatusCommand(short string, client func() (*control.Client, error), empty func() Response) *cobra.Command {
	return MakeWatchable(&cobra.Command{Use: "status", Short: short, Args: NoArgs}, func([]string) (Query, error) {
		c, err := client()
		return func(ctx context.Context) (Response, error) {
			st := empty()
			return st, c.Get(ctx, "/status", st)
		}, err
	})
}

// A Query asks a daemon once.
type Query func(context.Context) (Response, error)

// MakeWatchable makes cmd print the answer to a question, with the flags --json and --watch.
// prepare returns the question for cmd's arguments.
func MakeWatchable(cmd *cobra.Command, prepare func(args []string) (Query, error)) *cobra.Command {
	var asJSON, watch bool
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		q, err := prepare(args)
		if err != nil {
			return err
		}
		if watch {
			return q.watch(cmd.Context(), cmd.OutOrStdout(), asJSON)
		}
		return q.print(cmd.Context(), cmd.OutOrStdout(), asJSON)
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	cmd.Flags().BoolVar(&watch, "watch", false, "print again every second")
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

// watch prints the status every second until ctx ends, over the last one on a
// terminal.
func (q Query) watch(ctx context.Context, w io.Writer, asJSON bool) error {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		var b bytes.Buffer
		if err := q.print(ctx, &b, asJSON); err != nil && ctx.Err() == nil {
			fmt.Fprintln(&b, oneLine(err))
		}
		if ctx.Err() != nil {
			return nil
		}
		text := b.String()
		if s, terminal := screenOf(w); terminal && !asJSON {
			text = s.frame(text)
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
