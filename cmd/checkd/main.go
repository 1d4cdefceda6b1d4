// Checkd keeps virtual services and their healthy real servers in IPVS, alike on all
// directors. It reads its own TOML or the files of ldirectord, keepalived and mon.
// Under the name ldirectord it has that program's command line.
package main

import (
	"net"
	"os"
	"path/filepath"

	"saru/internal/checkd"
	"saru/internal/checkd/commands"
	"saru/internal/checkd/loader"
	"saru/internal/daemon/cli"
)

// version is set by the linker, or else by init.
var version string

func init() { version = cli.Version(version) }

func main() {
	root := commands.NewRoot(version, &checkd.Options{Loader: loader.Loader{Files: loader.OSFiles{}, Resolver: net.DefaultResolver, Host: loader.OSHost()}})
	if filepath.Base(os.Args[0]) == "ldirectord" {
		root.SetArgs(append([]string{"ldirectord"}, os.Args[1:]...))
	}
	os.Exit(cli.Main(root))
}
