// Checkd reads the virtual services and health checks of a director, from its own
// TOML or from the files of ldirectord, keepalived and mon. It prints the IPVS table
// that they ask for, and converts them. It runs no checks and does not change IPVS.
package main

import (
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"saru/health"
	"saru/internal/checkd/loader"
	"saru/internal/cli"
	"saru/internal/config"
)

// version is set by the linker.
var version = "devel"

func main() {
	os.Exit(cli.Main(command(&loader.Loader{Files: loader.Disk{}, Resolver: net.DefaultResolver})))
}

func command(l *loader.Loader) *cobra.Command {
	p := &cli.Program{Name: "checkd", Short: "Read and convert configurations of virtual services and their health checks", Version: version}
	root := p.Root()
	host, _ := os.Hostname() // without one, no condition matches
	host, _, _ = strings.Cut(host, ".")
	for _, c := range []*cobra.Command{tableCommand(l), importCommand(l)} {
		c.Flags().StringVar(&l.Format, "format", "", "toml, ldirectord, keepalived or mon (default: by the file's content)")
		c.Flags().StringVar(&l.ID, "id", host, "configuration id for the @ conditions of keepalived.conf")
		root.AddCommand(c)
	}
	return root
}

func tableCommand(l *loader.Loader) *cobra.Command {
	c := &cobra.Command{Use: "table FILE", Short: "Validate a configuration and print the IPVS table that it asks for"}
	down := c.Flags().Bool("down", false, "assume that no real server is healthy, instead of all")
	c.RunE = func(c *cobra.Command, args []string) error {
		r, err := load(c, l, args)
		if err != nil {
			return err
		}
		status := health.Up
		if *down {
			status = health.Down
		}
		table := r.Table(health.Assume(status), time.Now())
		warn(c, r.Remarks...)
		if slices.ContainsFunc(table, failedOpen) {
			warn(c, "services without a fallback keep their servers when all of them fail; see fail_open")
		}
		_, err = fmt.Fprint(c.OutOrStdout(), table)
		return err
	}
	return c
}

func failedOpen(e health.Entry) bool {
	return slices.ContainsFunc(e.Rows, func(r health.Row) bool { return r.Reason == health.FailedOpen })
}

func importCommand(l *loader.Loader) *cobra.Command {
	return &cobra.Command{
		Use: "import FILE", Short: "Print ldirectord.cf, keepalived.conf or mon.cf as TOML, with remarks on all that is left out",
		RunE: func(c *cobra.Command, args []string) error {
			r, err := load(c, l, args)
			if err != nil {
				return err
			}
			text, err := r.File.TOML(r.Remarks)
			if err != nil {
				return err
			}
			_, err = c.OutOrStdout().Write(text)
			return err
		},
	}
}

// load prints a file's errors itself, so that each has a line of its own.
func load(c *cobra.Command, l *loader.Loader, args []string) (*loader.Result, error) {
	if len(args) != 1 {
		return nil, config.Bad("name one file; see '%s --help'", c.CommandPath())
	}
	r, err := l.Load(c.Context(), args[0])
	if err != nil {
		warn(c, strings.Split(err.Error(), "\n")...)
		return nil, cli.Exit(config.ExitStatus(err))
	}
	return r, nil
}

func warn(c *cobra.Command, lines ...string) {
	for _, line := range lines {
		c.PrintErrln("checkd:", line)
	}
}
