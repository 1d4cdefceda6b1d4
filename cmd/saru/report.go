package main

import (
	"bytes"
	"context"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"saru/internal/command/report"
	"saru/internal/daemon/cli"
)

func reportCommand(f *cli.Flags) *cobra.Command {
	return &cobra.Command{
		Use: "report", Args: cli.NoArgs,
		Short: "Print all that a bug report needs, without secrets",
		Long: `Print all that a bug report needs about this director: versions, kernel, units,
the three configurations, the daemons' checks, status, events and last lines of
the journal, addresses, routes, the daemons' nftables tables, the IPVS services
and some sysctls. Run it as root, on each director that is concerned.

The report contains addresses and names, so read it before you pass it on. It
is not sent anywhere. It has no keys, passwords, comments or commands, nor what
checks send and expect: only values and words that are known to be harmless are
shown, and all else is <hidden>.

It takes about 30 seconds at most. It works while daemons are down or files are
broken, and its head lists what is missing.`,
		Example: "  saru report > report.txt",
		RunE: func(cmd *cobra.Command, _ []string) error {
			// The other daemons of this installation come first. The PATH of a user often lacks sbin.
			var dirs []string
			if self, err := os.Executable(); err == nil {
				dirs = append(dirs, filepath.Dir(self))
			}
			dirs = append(append(dirs, filepath.SplitList(os.Getenv("PATH"))...), "/usr/local/sbin", "/usr/sbin", "/sbin")
			var text bytes.Buffer
			done := cli.ShowProgress(cmd.Context(), cmd.ErrOrStderr(), func(context.Context) string { return "gathering the report" })
			err := report.Write(cmd.Context(), &text, report.Options{ConfigPath: f.ConfigPath, Version: version, ToolDirs: dirs})
			done()
			if err == nil {
				_, err = text.WriteTo(cmd.OutOrStdout())
			}
			return err
		},
	}
}
