// Checkd keeps virtual services and their healthy real servers in IPVS, alike on all
// directors. It reads its own TOML or the files of ldirectord, keepalived and mon.
// Under the name ldirectord it has that program's command line.
package main

import (
	"context"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"runtime/debug"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"saru/internal/buildinfo"
	"saru/internal/checkd"
	"saru/internal/checkd/loader"
	"saru/internal/cli"
)

// version is set by the linker, or else by init.
var version string

func init() { version = buildinfo.Version(version) }

const defaultConfigPath = "/etc/saru/checkd.toml"

func main() {
	root := rootCommand(&checkd.Options{Loader: loader.Loader{Files: loader.OSFiles{}, Resolver: net.DefaultResolver}})
	if filepath.Base(os.Args[0]) == "ldirectord" {
		root.SetArgs(append([]string{"ldirectord"}, os.Args[1:]...))
	}
	os.Exit(cli.Main(root))
}

func rootCommand(o *checkd.Options) *cobra.Command {
	p := &cli.Program{
		Name: "checkd", ShortHelp: "Keep virtual services and their healthy real servers in IPVS",
		Version: version, DefaultConfigPath: defaultConfigPath,
		Run: func(ctx context.Context, log *slog.Logger, f *cli.Flags, ready func()) error {
			hangup := make(chan os.Signal, 1)
			signal.Notify(hangup, syscall.SIGHUP)
			defer signal.Stop(hangup)
			o.ConfigPath, o.SocketPath, o.Version, o.ReloadSignals = f.ConfigPath, f.ControlSocket, version, hangup
			// The heap only grows during the start. Collecting it as usual takes a quarter of
			// the time.
			usual := debug.SetGCPercent(5000)
			o.OnReady = func() {
				debug.SetGCPercent(usual)
				ready()
			}
			return checkd.Run(ctx, log, *o)
		},
	}
	f, l := new(cli.Flags), &o.Loader
	root := p.DaemonCommand(f)
	// Without a host name, no @ condition of keepalived.conf matches.
	host, _ := os.Hostname()
	host, _, _ = strings.Cut(host, ".")
	root.PersistentFlags().StringVar(&f.ControlSocket, "socket", "", "control socket (default: control.socket of the configuration)")
	root.PersistentFlags().StringVar(&l.Format, "format", "", "toml, ldirectord, keepalived or mon (default: by the file's content)")
	root.PersistentFlags().StringVar(&l.KeepalivedID, "id", host, "configuration id for the @ conditions of keepalived.conf")
	root.AddCommand(checkCommand(l, f), tableCommand(l), importCommand(l), ldirectordCommand(l))
	root.AddCommand(remoteDaemon{f}.commands()...)
	return root
}
