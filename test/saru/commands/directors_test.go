package main

import (
	"bufio"
	"context"
	"io"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"saru/internal/saru/api"
	"saru/test/need"
	"saru/test/released"
)

func TestCommandsReachOtherDirectors(t *testing.T) {
	l := newLab(t, 3, "[[share]]\nid = 2\naddresses = ['10.9.0.101']\ninterface = 'eth0'\ntarget = 'local'")
	l.editConfig("[share]", "[[share]]")
	l.editConfig(pace.lease.String(), (3 * pace.lease).String())
	l.start()
	d1, d3 := l.nodes[0], l.nodes[2]
	feed := api.EventFeed{Client: d1.awaitGossip("d2", "d3")}
	d1.checkOutput("status 10.9.0.4", 0, "seen by d3")
	d1.checkOutput("drain d4", 2, "use one of d1, d2, d3")
	d1.checkOutput("weight D3 50", 0, "^d3 has weight 50\n$")
	d1.checkOutput("events d3 --verbose", 0, "share 2: the weight of this node is 50")
	d1.checkOutput("events d3", 0, "d3 has weight 50 at the request of d1")

	d1.checkOutput("freeze", 0, "stopped on all directors")
	l.nodes[1].await(isFrozen, hasProblem("frozen"))
	d1.checkOutput("drain d2", 1, "d2: .*saru unfreeze")
	d1.checkOutput("undrain d2", 0, "no bucket moves until 'saru unfreeze'")
	d1.checkOutput("unfreeze", 0, "resume")

	d1.checkOutput("drain d2", 0, "d2 is drained until 'saru undrain d2'")
	d1.checkOutput("status --all", 0, `d2 +drained +0 % +\w.*d1 +ready.*d3 +ready`)
	d1.checkOutput("status --all --verbose", 0, `d1 +2 +ready .*d2 +1 +draining +0 .*d2 +2 +draining +0 .*d3 +1 +ready`)
	d1.checkOutput("events --all --verbose", 0, `\[d3\] weight was requested.*\[d2\] drain was requested from "d1".*\[d1\] took`)

	started := func() (names []string) {
		events, _, err := feed.Next(t.Context())
		l.must(err)
		for _, e := range events {
			if e.Seq == 1 && e.ShareID == 0 {
				names = append(names, e.Director)
			}
		}
		return names
	}
	if first, second := started(), started(); len(first) != 3 || len(second) != 0 {
		t.Errorf("the feed has the starts of %v, then of %v", first, second)
	}
	d3.kill()
	d1.checkOutput("status --all", 0, `d3 +\w+ +\d+ % +no answer`)
	d1.checkOutput("events --all --verbose", 1, `\[d2\].*d3 is unreachable`)
	d1.checkOutput("events --all", 1, `d2 drained at the request of d1.*saru: .*d3`)
	d3.start()
	l.eventually("the feed notices the restart", func() string {
		if !slices.Equal(started(), []string{"d3"}) {
			return "not yet"
		}
		return ""
	})
}

func TestRemoteRequestsInClusterWithOlderRelease(t *testing.T) {
	need.Target(t, "test-console")
	need.Long(t)
	released.ForEach(t, func(t *testing.T, r released.Release) {
		old := released.Binaries(t, r).Saru
		l := newLab(t, 2, "")
		l.editConfig(pace.lease.String(), (3 * pace.lease).String())
		d1, d2 := l.nodes[0], l.nodes[1]
		d1.start()
		d2.startWith(nil, "sh", "-c", `shift; exec "$0" "$@"`, old)
		l.awaitBuckets("both share", l.sharedBy(2))
		d1.awaitGossip("d2")
		if r == released.V010 {
			d1.checkOutput("drain d2", 1, "d2 runs saru .* run the command there, or upgrade it")
			d2.checkOutput("drain d1", 1, "restart it to finish the upgrade")
			d2.checkOutput("drain d2", 0, "this director is drained")
			return
		}
		d2.awaitGossip("d1")
		for from, to := range map[*node]string{d1: "d2", d2: "d1"} {
			from.checkOutput("status "+to, 0, "seen by "+to)
			from.checkOutput("weight "+to+" 50", 0, to+" has weight 50")
			from.checkOutput("events "+to, 0, "50")
			from.checkOutput("drain "+to, 0, to+" is drained")
			from.checkOutput("undrain "+to, 0, to)
			l.awaitBuckets("both share again", l.sharedBy(2))
		}
		// The released command line understands today's daemon.
		for _, command := range []string{"status", "status --all", "events --all", "buckets", "explain tcp 10.9.0.11:40000 10.9.0.100:80", "freeze", "unfreeze"} {
			if out, err := exec.Command(old, append(strings.Fields(command), "--config", d1.conf)...).CombinedOutput(); err != nil {
				t.Errorf("saru %s: %v: %s", command, err, out)
			}
		}
	})
}

// Many operators query another director at once. All get an answer, although a member accepts
// only a few connections.
func TestBurstOfRemoteQueriesIsAnswered(t *testing.T) {
	need.Target(t, "test-modes")
	need.Long(t)
	l := newLab(t, 2, "")
	l.start()
	c := l.nodes[0].awaitGossip("d2")
	var asking errgroup.Group
	for range 30 {
		asking.Go(func() error { _, err := c.Status(t.Context(), "d2"); return err })
	}
	l.must(asking.Wait())
}

// The local member lacks a share, as a witness does, and restarts.
func TestEventFeedSurvivesLocalRestart(t *testing.T) {
	need.Target(t, "test-modes")
	need.Long(t)
	l := newLab(t, 2, "")
	d1, d2 := l.nodes[0], l.nodes[1]
	d2.editOwnConfig("[share]", "[[share]]\nid = 2\naddresses = ['10.9.0.101']\ninterface = 'eth0'\ntarget = 'local'\n[[share]]")
	l.start()
	feed := &api.EventFeed{Client: d1.awaitGossip("d2")}

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	r, w := io.Pipe()
	defer r.Close()
	var cmd cobra.Command
	cmd.SetContext(ctx)
	cmd.SetOut(w)
	cmd.SetErr(w)
	go func() { w.CloseWithError(printEventFeed(&cmd, feed, true, false)) }()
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
