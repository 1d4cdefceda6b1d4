package main

import (
	"bytes"
	"os"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"

	"saru/internal/checkd"
	"saru/internal/checkd/commands"
	"saru/internal/checkd/loader"
	"saru/internal/daemon/cli"
)

func TestFileCommandsGiveExpectedOutputAndExitStatus(t *testing.T) {
	t.Chdir(t.TempDir())
	write := func(name, text string) {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	run := func(line string) (status int, stdout, stderr string) {
		var out, errs strings.Builder
		// No file here has a name to resolve, so there is no resolver.
		root := commands.NewRoot(version, &checkd.Options{Loader: loader.Loader{Files: loader.OSFiles{}}})
		root.SetArgs(strings.Fields(line))
		root.SetOut(&out)
		root.SetErr(&errs)
		return cli.Main(root), out.String(), errs.String()
	}
	write("good", "virtual=10.0.0.1:80\n\treal=10.0.0.2:80 gate 2\n")
	write("bad", "virtual=10.0.0.1:80\n\treal=10.0.0.2:80\n\tcolour=red\n")
	_, imported, _ := run("import good")
	write("imported", imported)
	write("open", strings.Replace(imported, "fail_open = false", "", 1))

	const service, server = "TCP  10.0.0.1:80 wrr\n", "  -> 10.0.0.2:80                  Route   2\n"
	for _, tc := range []struct {
		line           string
		status         int
		stdout, stderr string
	}{
		{"table good", 0, service + server, "checkd: good: quiescent defaults to no"},
		{"table good --down", 0, service, ""},
		{"table imported", 0, service + server, ""},
		{"table open --down", 0, service + server, "see fail_open"},
		{"table bad", 2, "", "\ncheckd: bad:3: unknown directive"},
		{"import bad", 2, "", "checkd: bad:2: "},
		{"table missing", 2, "", "no such file"},
		{"table .", 2, "", "is a directory"},
		{"table good --format yaml", 2, "", "unknown format"},
		{"table", 2, "", ""},
		{"ldirectord good begin", 255, "", "Usage"},
		{"check bad", 2, "", "checkd: bad:2: "},
		{"run --config bad --log_facility -", 2, "", ""},
		{"version", 0, "checkd " + version + "\n", ""},
	} {
		if status, stdout, stderr := run(tc.line); status != tc.status || stdout != tc.stdout || !strings.Contains(stderr, tc.stderr) {
			t.Errorf("%s: status %d, stdout %q, stderr %q", tc.line, status, stdout, stderr)
		}
	}
}

// The example is valid as it is, and with all its keys in force.
func TestPackagedExampleConfigurationLoads(t *testing.T) {
	text, err := os.ReadFile("../../packaging/checkd.toml")
	if err != nil {
		t.Fatal(err)
	}
	all := regexp.MustCompile(`(?m)^# ([\w.]+ = |\[)`).ReplaceAll(bytes.ReplaceAll(text, []byte("/etc/ha.d/"), nil), []byte("$1"))
	for _, text := range [][]byte{text, all} {
		l := loader.Loader{SkipDNSServers: true, Files: fstest.MapFS{"checkd.toml": {Data: text}, "ldirectord.cf": {Data: []byte("virtual=1")}}}
		if _, err := l.Load(t.Context(), "checkd.toml"); err != nil {
			t.Error(err)
		}
	}
}
