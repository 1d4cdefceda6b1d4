package commands

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"saru/health"
	"saru/internal/base/input"
	"saru/internal/base/private"
	"saru/internal/checkd/loader"
	"saru/internal/checkd/preflight"
	"saru/internal/checkd/writer"
	"saru/internal/config"
	"saru/internal/daemon/checklist"
	"saru/internal/daemon/cli"
	"saru/internal/interdaemon/inherit"
)

func checkCommand(l *loader.Loader, f *cli.Flags) *cobra.Command {
	c := &cobra.Command{
		Use: "check [FILE]", Args: cli.ArgsAsInUse,
		Short: "Validate the configuration, and compare it with the kernel",
		Long: `Validate the configuration, or FILE, and compare it with the kernel's table.
This changes nothing.

--probe also runs each health check once. It tries whether the servers under
direct routing and behind tunnels answer for the virtual IP.`,
		Example: `  checkd check --probe
  checkd check --offline new.toml
  checkd check /etc/keepalived/keepalived.conf`,
	}
	probe := c.Flags().Bool("probe", false, "also run each health check once")
	c.RunE = func(c *cobra.Command, _ []string) error {
		r, err := loadConfig(c, l, f.ConfigPath)
		if err != nil {
			return err
		}
		if err := cmp.Or(r.SlowStartErr, r.Inherit(inherit.Read(f.ConfigPath))); err != nil {
			return err
		}
		printWarnings(c, r.Remarks...)
		var list checklist.List
		inherit.ListOrigins(&list, r.Origins)
		err = preflight.CompareWithKernel(&list, r.Settings)
		list.PrintAll(c.OutOrStdout())
		if *probe {
			err = errors.Join(err, RunChecksOnce(c.Context(), c.OutOrStdout(), r.Settings))
		}
		return err
	}
	cli.AddOfflineFlag(c, f, func(path string) error { return checkOffline(c, *l, path) })
	c.MarkFlagsMutuallyExclusive("offline", "probe")
	return c
}

func checkOffline(c *cobra.Command, l loader.Loader, path string) error {
	files := &loader.OptionalFiles{Files: l.Files, Required: path}
	l.Files = files
	l.IsOffline = true
	r, err := loadConfig(c, &l, path)
	if err != nil {
		return err
	}
	if r.SlowStartErr != nil {
		return r.SlowStartErr
	}
	printWarnings(c, slices.Concat(files.Remarks, r.Remarks)...)
	return r.IncompleteErr
}

func tableCommand(l *loader.Loader) *cobra.Command {
	c := &cobra.Command{
		Use: "table FILE", Args: cli.ArgsAsInUse,
		Short: "Print the IPVS table that a configuration asks for",
		Long: `Validate a configuration, and print the IPVS table that it asks for while all
real servers are healthy. This needs neither the daemon nor IPVS.`,
		Example: `  checkd table /etc/saru/checkd.toml
  checkd table /etc/ha.d/ldirectord.cf --down`,
	}
	down := c.Flags().Bool("down", false, "assume that no real server is healthy, instead of all")
	c.RunE = func(c *cobra.Command, args []string) error {
		r, err := loadConfig(c, l, args[0])
		if err != nil {
			return err
		}
		status := health.Up
		if *down {
			status = health.Down
		}
		table := r.Table(health.Assume(status), time.Now())
		for i := range table {
			table[i] = writer.PreviewKernelEntry(&table[i])
		}
		printWarnings(c, r.Remarks...)
		if slices.ContainsFunc(table, keepsFailedServersInUse) {
			printWarnings(c, "services without a fallback keep their servers when all of them fail; see fail_open")
		}
		_, err = fmt.Fprint(c.OutOrStdout(), table)
		return err
	}
	return c
}

func keepsFailedServersInUse(e health.Entry) bool {
	return slices.ContainsFunc(e.Rows, func(r health.Row) bool { return r.Reason == health.FailedOpen })
}

// BUG(import): Unlike 'saru init', the command does not warn of a MISC_CHECK whose program or user is missing.
// Such a check never passes.
func importCommand(l *loader.Loader) *cobra.Command {
	return &cobra.Command{
		Use: "import FILE", Args: cli.ArgsAsInUse,
		Short: "Print ldirectord.cf, keepalived.conf or mon.cf as TOML",
		Long: `Print an ldirectord.cf, a keepalived.conf or a mon.cf as checkd's TOML, with a
remark for all that is left out. It covers the services and their checks;
'saru init --from' also takes over the addresses.`,
		Example: `  checkd import /etc/ha.d/ldirectord.cf > checkd.toml`,
		RunE: func(c *cobra.Command, args []string) error {
			converter := *l
			converter.IsImporting = true
			r, err := loadConfig(c, &converter, args[0])
			if err != nil {
				return err
			}
			text, err := r.File.EncodeTOML(r.Remarks)
			if err != nil {
				return err
			}
			private.RestrictOutput(c.OutOrStdout())
			_, err = c.OutOrStdout().Write(text)
			return err
		},
	}
}

// loadConfig loads a file. It prints the file's errors itself, so that
// each has a line of its own.
func loadConfig(c *cobra.Command, l *loader.Loader, path string) (*loader.LoadedConfig, error) {
	r, err := input.UntilStopped(c.Context(), func() (*loader.LoadedConfig, error) { return l.Load(c.Context(), path) })
	if errors.Is(err, input.ErrStopped) {
		return nil, err
	}
	if err != nil {
		printWarnings(c, strings.Split(err.Error(), "\n")...)
		return nil, cli.ExitError(config.ExitStatus(err))
	}
	return r, nil
}

func printWarnings(c *cobra.Command, lines ...string) {
	for _, line := range lines {
		c.PrintErrln("checkd:", line)
	}
}
