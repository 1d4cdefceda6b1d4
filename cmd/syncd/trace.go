package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"github.com/spf13/cobra"

	"saru/internal/daemon/cli"
	"saru/internal/syncd/api"
)

func traceCommand(f *cli.Flags) *cobra.Command {
	var asJSON bool
	var paths string
	var count uint64
	var filter api.Query
	cmd := &cobra.Command{
		Use: "trace", Args: cli.NoArgs,
		Short: "Follow the changes of connections as they pass",
		Long: `Print each change of a connection as it passes through syncd, until Ctrl-C. Run
it on two directors to see how far a client's connection gets.

The paths are:
  captured      read from this director's kernel
  sent          sent to the other directors
  received      received from another director
  injected      written into this director's kernel
  legacy_heard  received in the kernel's own sync protocol
  legacy_told   sent in that protocol`,
		Example: `  syncd trace --client 198.51.100.7
  syncd trace --path received,injected --count 10`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			query := filter.Values()
			query.Set("path", paths)
			_, perr := api.ParseTracePaths(url.Values{"path": {paths}})
			if _, err := api.ParseQuery(query); err != nil || perr != nil {
				return errors.Join(err, perr)
			}
			c, err := newControlClient(f)
			if err != nil {
				return err
			}
			body, err := c.Do(cmd.Context(), http.MethodGet, "/trace?"+query.Encode(), nil)
			if err != nil {
				return err
			}
			defer body.Close()
			err = printTrace(cmd.OutOrStdout(), body, asJSON, count)
			if cmd.Context().Err() != nil {
				// An interrupt is the normal way to end a trace.
				return nil
			}
			return err
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print one JSON object per line")
	cmd.Flags().StringVar(&paths, "path", "", "only these `paths`, with commas between them")
	cmd.Flags().Uint64Var(&count, "count", 0, "exit after `n` updates; 0 for never")
	addFilterFlags(cmd, &filter)
	return cmd
}

var errDaemonEndedTrace = errors.New("the daemon ended the trace")

// printTrace prints the daemon's lines as they come, until count were printed.
func printTrace(w io.Writer, lines io.Reader, asJSON bool, count uint64) error {
	dec := json.NewDecoder(lines)
	for n := uint64(0); count == 0 || n < count; n++ {
		var line json.RawMessage
		if err := dec.Decode(&line); errors.Is(err, io.EOF) {
			return errDaemonEndedTrace
		} else if err != nil {
			return fmt.Errorf("the daemon's answer: %w", err)
		}
		if asJSON {
			if _, err := fmt.Fprintf(w, "%s\n", line); err != nil {
				return err
			}
			continue
		}
		var ev api.TraceEvent
		if err := json.Unmarshal(line, &ev); err != nil {
			return fmt.Errorf("the daemon's answer: %w", err)
		}
		if err := ev.Print(w); err != nil {
			return err
		}
	}
	return nil
}
