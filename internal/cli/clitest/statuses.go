package clitest

import (
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"saru/internal/cli"
	"saru/internal/released"
)

// ReleasedExitStatuses runs the lines of the list "statuses", each an exit status and
// the arguments that give it. They run in a folder with the files bad.toml, which cannot
// be parsed, and stopped.toml, which names a socket without a daemon.
func ReleasedExitStatuses(t *testing.T, root func() *cobra.Command) {
	t.Helper()
	lines, dir := released.Lines(t, "statuses"), t.TempDir()
	t.Chdir(dir)
	stopped := "[control]\nsocket = '" + dir + "/s'\n"
	for name, text := range map[string]string{"stopped.toml": stopped, "bad.toml": stopped + "[unclosed\n"} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, line := range lines {
		var out strings.Builder
		words, c := strings.Fields(line), root()
		c.SetArgs(words[1:])
		c.SetIn(strings.NewReader(""))
		c.SetOut(&out)
		c.SetErr(&out)
		if got := strconv.Itoa(cli.Main(c)); got != words[0] {
			t.Errorf("%v exits with status %s, and a release with %s: %s", words[1:], got, words[0], &out)
		}
	}
}
