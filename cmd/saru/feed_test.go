package main

import (
	"bufio"
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"saru/internal/saru/api"
	"saru/test/need"
)

// Many operators ask at once. All get an answer, though a member has only a few connections.
func TestBurstOfQuestions(t *testing.T) {
	need.Target(t, "test-modes")
	skipShort(t)
	l := newLab(t, 2, "")
	l.start()
	c := l.nodes[0].hearsFrom("d2")
	var asking errgroup.Group
	for range 30 {
		asking.Go(func() error { _, err := c.Status(t.Context(), "d2"); return err })
	}
	l.must(asking.Wait())
}

// The local member lacks a share, as a witness does, and restarts.
func TestFeedOfOtherSharesOutlivesARestart(t *testing.T) {
	need.Target(t, "test-modes")
	skipShort(t)
	l := newLab(t, 2, "")
	d1, d2 := l.nodes[0], l.nodes[1]
	d2.editOwn("[share]", "[[share]]\nid = 2\naddresses = ['10.9.0.101']\ninterface = 'eth0'\ntarget = 'local'\n[[share]]")
	l.start()
	feed := &api.Feed{Client: d1.hearsFrom("d2")}

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	r, w := io.Pipe()
	defer r.Close()
	var cmd cobra.Command
	cmd.SetContext(ctx)
	cmd.SetOut(w)
	cmd.SetErr(w)
	go func() { w.CloseWithError(printFeed(&cmd, feed, true, false)) }()
	lines := bufio.NewScanner(r)
	prints := func(text string) {
		t.Helper()
		for !strings.Contains(lines.Text(), text) {
			if !lines.Scan() {
				t.Fatalf("the feed ended before %q: %v", text, lines.Err())
			}
		}
	}
	prints("[d2] share 2: saru")
	d1.kill()
	prints("saru: ")
	d1.start()
	prints("[d1] saru")
}
