package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"

	"github.com/spf13/cobra"

	"saru/internal/cli"
	"saru/internal/control"
	"saru/internal/syncd"
	"saru/internal/syncd/api"
	"saru/internal/syncd/settings"
)

func statusCommand(f *cli.Flags) *cobra.Command {
	return cli.StatusCommand("Show whether syncd is synced, its peers and its counters",
		func() (*control.Client, error) { return newControlClient(f) },
		func() cli.Response { return new(api.Status) })
}

func checkCommand(f *cli.Flags) *cobra.Command {
	return &cobra.Command{
		Use: "check", Short: "Check the configuration, the network and the kernel", Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := settings.Load(f.ConfigPath)
			if err != nil {
				return err
			}
			return syncd.Check(cmd.OutOrStdout(), s)
		},
	}
}

func connsCommand(f *cli.Flags) *cobra.Command {
	var asJSON bool
	var limit uint32
	var filter api.Query
	cmd := &cobra.Command{
		Use: "conns", Short: "List the mirrored connections, like ipvsadm -Lnc", Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if _, err := api.ParseQuery(filter.Values()); err != nil {
				return err
			}
			c, err := newControlClient(f)
			if err != nil {
				return err
			}
			query := filter.Values()
			query.Set("limit", strconv.FormatUint(uint64(limit), 10))
			body, err := c.Do(cmd.Context(), http.MethodGet, "/conns?"+query.Encode(), nil)
			if err != nil {
				return err
			}
			defer body.Close()
			w := bufio.NewWriter(cmd.OutOrStdout())
			if asJSON {
				err = printConnsJSON(w, body)
			} else {
				err = printConns(w, body)
			}
			return errors.Join(err, w.Flush())
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print a JSON array")
	cmd.Flags().Uint32Var(&limit, "limit", 0, "print at most this many connections; 0 for all")
	addFilterFlags(cmd, &filter)
	return cmd
}

func addFilterFlags(cmd *cobra.Command, filter *api.Query) {
	for _, x := range []struct {
		to         *string
		name, help string
	}{
		{&filter.Protocol, "proto", "only this protocol: tcp, udp, sctp or a number"},
		{&filter.Client, "client", "only this client: address, address:port or prefix"},
		{&filter.Virtual, "virtual", "only this virtual address, likewise"},
		{&filter.Dest, "dest", "only this real server, likewise"},
		{&filter.State, "state", "only this state, as ipvsadm names it: ESTABLISHED, FIN_WAIT, UDP, ..."},
		{&filter.Owner, "owner", "owned: only connections that this director announced last; foreign: only the others"},
	} {
		cmd.Flags().StringVar(x.to, x.name, "", x.help)
	}
	// Many operators know a virtual address as a VIP.
	cmd.Flags().StringVar(&filter.Virtual, "vip", "", "the same as --virtual")
}

func printConns(w io.Writer, lines io.Reader) error {
	if err := api.PrintConnsHeader(w); err != nil {
		return err
	}
	dec := json.NewDecoder(lines)
	for {
		var c api.Conn
		if err := dec.Decode(&c); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return fmt.Errorf("the daemon's answer: %w", err)
		}
		if err := c.Print(w); err != nil {
			return err
		}
	}
}

// printConnsJSON prints the daemon's JSON lines as one array.
func printConnsJSON(w io.Writer, lines io.Reader) error {
	sc := bufio.NewScanner(lines)
	separator := "[\n"
	for sc.Scan() {
		if _, err := fmt.Fprintf(w, "%s  %s", separator, sc.Bytes()); err != nil {
			return err
		}
		separator = ",\n"
	}
	end := "\n]\n"
	if separator == "[\n" {
		end = "[]\n"
	}
	_, err := io.WriteString(w, end)
	return errors.Join(sc.Err(), err)
}

func resyncCommand(f *cli.Flags) *cobra.Command {
	return &cobra.Command{
		Use: "resync", Short: "Fetch all connections again from all peers", Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := newControlClient(f)
			if err != nil {
				return err
			}
			var done api.ResyncResponse
			erase := cli.ShowProgress(cmd.Context(), cmd.ErrOrStderr(), func(ctx context.Context) string { return describePullProgress(ctx, c) })
			err = c.Post(cmd.Context(), "/resync", struct{}{}, &done)
			erase()
			if err != nil {
				return err
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "pulled everything from %d peers; the mirror has %d connections\n", done.Peers, done.Connections)
			return err
		},
	}
}

func describePullProgress(ctx context.Context, c *control.Client) string {
	var st api.Status
	if c.Get(ctx, "/status", &st) == nil {
		for _, p := range st.Peers {
			if p.State == "pulling" {
				return fmt.Sprintf("pulling from %s: %d of about %d connections", p.Name, p.PullDone, p.PullTotal)
			}
		}
	}
	return "waiting for the peers"
}
