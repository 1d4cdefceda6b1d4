package main

import (
	"context"

	"github.com/spf13/cobra"

	"saru/internal/config"
	"saru/internal/daemon/cli"
	"saru/internal/saru/api"
	"saru/partition"
)

// explainCommand returns 'saru explain'.
func explainCommand(f *cli.Flags) *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "explain PROTOCOL CLIENT VIP",
		Short: "Show which director serves a client's connection, and why",
		Long: `Show which director serves a client's connection, and why.

PROTOCOL is tcp, udp, sctp, icmp or a number. CLIENT is the client's address,
and VIP the virtual IP. Give both with a port for tcp, udp and sctp, and
without one otherwise.`,
		Example: `  saru explain tcp 198.51.100.7:40312 10.9.0.100:80
  saru explain udp [2001:db8::7]:5353 [2001:db8::100]:53
  saru explain icmp 198.51.100.7 10.9.0.100`,
		Args: cli.ArgsAsInUse,
		RunE: func(cmd *cobra.Command, args []string) error {
			if _, err := partition.ParseFlow(args[0], args[1], args[2]); err != nil {
				return config.Invalidf("%v", err)
			}
			return fetchAndPrint(cmd, f, api.ExplainRequestPath(args[0], args[1], args[2]), new(api.FlowExplanation), asJSON)
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return cmd
}

// bucketsCommand returns 'saru buckets'.
func bucketsCommand(f *cli.Flags) *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use: "buckets", Args: cli.NoArgs,
		Short: "Show how evenly the clients' packets are divided",
		Long: `A hash divides the clients into equal parts, the buckets, and each bucket
belongs to one director. List each bucket's owner, and how many of its packets
this director has accepted and dropped. Use it if the load is uneven.`,
		Example: `  saru buckets`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			local, err := resolveTargetDirector(cmd.Context(), f, nil)
			if err != nil {
				return err
			}
			table, err := local.Buckets(cmd.Context())
			if err != nil {
				return err
			}
			return cli.PrintResponse(cmd.OutOrStdout(), table, asJSON)
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return cmd
}

// fetchAndPrint reads the local daemon's answer for path into response, and prints it.
func fetchAndPrint(cmd *cobra.Command, f *cli.Flags, path string, response cli.Response, asJSON bool) error {
	c, err := newControlClient(f)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), cli.RequestTimeout)
	defer cancel()
	if err := c.Get(ctx, path, response); err != nil {
		return err
	}
	return cli.PrintResponse(cmd.OutOrStdout(), response, asJSON)
}
