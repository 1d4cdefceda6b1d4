package main

import (
	"context"

	"github.com/spf13/cobra"

	"saru/internal/cli"
	"saru/internal/saru/api"
)

// bucketsCommand returns 'saru buckets'.
func bucketsCommand(f *cli.Flags) *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use: "buckets", Short: "List each bucket's owner, and its packets accepted and dropped here", Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := client(f)
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), cli.RequestTimeout)
			defer cancel()
			var b api.Buckets
			if err := c.Get(ctx, "/buckets", &b); err != nil {
				return err
			}
			return cli.PrintResponse(cmd.OutOrStdout(), &b, asJSON)
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return cmd
}
