package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/spf13/cobra"

	"saru/internal/daemon/cli"
	"saru/internal/saru/api"
	"saru/internal/saru/settings"
)

// All directors log a drain, a failure and a stop, and the operator reads one line for each.
func TestEachChangeIsOneEventAlsoWhenFollowed(t *testing.T) {
	l := newLab(t, 3, "")
	l.editConfig(pace.lease.String(), (3 * pace.lease).String())
	l.start()
	d1, d2, d3 := l.nodes[0], l.nodes[1], l.nodes[2]

	ctx, cancel := context.WithTimeout(t.Context(), pace.timeout)
	r, w := io.Pipe()
	var cmd cobra.Command
	cmd.SetContext(ctx)
	cmd.SetOut(w)
	cmd.SetErr(io.Discard)
	feed := api.EventFeed{Client: d1.awaitGossip("d2", "d3")}
	l.goUntilCleanup(func() { cancel(); r.Close() }, func() { w.CloseWithError(printChanges(&cmd, feed, true)) })
	lines, followed := bufio.NewScanner(r), ""
	awaitLine := func(pattern string) {
		t.Helper()
		for want := regexp.MustCompile(pattern); !want.MatchString(lines.Text()); followed += lines.Text() + "\n" {
			if !lines.Scan() {
				t.Fatalf("no %q (%v) in\n%s", pattern, lines.Err(), followed)
			}
		}
	}
	awaitLine("started")
	d3.kill()
	awaitLine(`! d3 unreachable; its 3[34] % went to d1 and d2$`)
	l.drain(d2)
	awaitLine(`  d2 drained; its 50 % went to d1$`)
	d1.checkOutput("status", 0, `\nd3 +10.9.0.4 +unreachable +0 %\nd2 +10.9.0.3 +drained +0 %.*LAST CHANGES.*! d3 unreachable; its`)
	d2.signal(syscall.SIGTERM)
	d2.wait()
	awaitLine(`  d2 stopped$`)

	listed, err := d1.saru("events")
	l.must(err)
	for _, text := range []string{followed, listed} {
		if strings.Count(text, "d3 unreachable") != 1 || strings.Count(text, "d2 stopped") != 1 || strings.Contains(text, "epoch") {
			t.Errorf("want one line for each change:\n%s", text)
		}
	}
	d1.checkOutput("events --verbose", 0, "from d3 to d1: d3 is unreachable")
	d1.checkOutput("events --json", 0, `"kind":"moved"`)
}

func TestErrorWithoutDaemonNamesTheNextCommand(t *testing.T) {
	c, err := newControlClient(&cli.Flags{ConfigPath: settings.DefaultPath})
	if _, statErr := os.Stat(settings.DefaultPath); statErr != nil && (err != nil || !strings.Contains(c.NotRunningAdvice, "'saru init'")) {
		t.Errorf("without a configuration: %+v, %v", c, err)
	}
	path := filepath.Join(t.TempDir(), "saru.toml")
	if err := os.WriteFile(path, fmt.Appendf(nil, "[control]\nsocket = %q\n", path+".sock"), 0o600); err != nil {
		t.Fatal(err)
	}
	if h := queryHealth(t.Context(), &cli.Flags{ConfigPath: path}); !strings.Contains(h.Line(), "'systemctl start saru'") {
		t.Errorf("with a configuration: %s", h.Line())
	}
}
