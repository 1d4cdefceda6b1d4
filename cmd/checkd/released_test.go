package main

import (
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"saru/internal/checkd"
	"saru/internal/checkd/loader"
	"saru/internal/cli/clitest"
	"saru/internal/released"
	"saru/internal/seal"
)

func TestReleasedCommands(t *testing.T) {
	// The default of --id is the host's name.
	isHostName := func(line string) bool { return strings.Contains(line, " --id = ") }
	released.Keep(t, "commands", slices.DeleteFunc(clitest.Offers(command(new(checkd.Options))), isHostName))
}

func TestReleasedExitStatuses(t *testing.T) {
	clitest.ReleasedExitStatuses(t, func() *cobra.Command {
		return command(&checkd.Options{Loader: loader.Loader{Files: loader.Disk{}}})
	})
}

// The director is a cluster of one, because only a cluster counts discarded datagrams.
func TestReleasedMetrics(t *testing.T) {
	d := newDirector(t)
	d.write("key", seal.NewKey())
	d.configure("cluster = { listen = '127.0.0.10:PORT', peers = '127.0.0.10:PORT', key_file = 'DIR/key' }\n" + web(1, "127.0.0.1"))
	d.must(d.start())
	answer, err := http.Get("http://127.0.0.9:" + d.port + "/metrics")
	d.must(err)
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	d.must(err)
	released.Keep(t, "metrics", released.Series(string(text)))
}
