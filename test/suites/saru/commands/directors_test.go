package commands

import (
	"os/exec"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"saru/internal/saru/api"
	"saru/test/lib/need"
	"saru/test/lib/released"
	"saru/test/lib/sarulab"
)

func TestCommandsReachOtherDirectors(t *testing.T) {
	l := sarulab.New(t, 3, "[[share]]\nid = 2\naddresses = ['10.9.0.101']\ninterface = 'eth0'\ntarget = 'local'")
	l.EditConfig("[share]", "[[share]]")
	l.EditConfig(sarulab.Pace.Lease.String(), (3 * sarulab.Pace.Lease).String())
	l.Start()
	d1, d3 := l.Nodes[0], l.Nodes[2]
	feed := api.EventFeed{Client: d1.AwaitGossip("d2", "d3")}
	d1.CheckOutput("status --verbose 10.9.0.4", 0, "seen by d3")
	d1.CheckOutput("drain d4", 2, "use one of d1, d2, d3")
	d1.CheckOutput("weight D3 50", 0, "^d3 has weight 50\n$")
	d1.CheckOutput("events d3 --verbose", 0, "share 2: the weight of this node is 50")
	d1.CheckOutput("events d3", 0, "d3 has weight 50 at the request of d1")

	d1.CheckOutput("freeze", 0, "stopped on all directors")
	l.Nodes[1].Await(sarulab.IsFrozen, sarulab.HasProblem("frozen"))
	d1.CheckOutput("drain d2", 1, "d2: .*saru unfreeze")
	d1.CheckOutput("undrain d2", 0, "no clients move until 'saru unfreeze'")
	d1.CheckOutput("unfreeze", 0, "resume")

	d1.CheckOutput("drain d2", 0, "d2 is drained until 'saru undrain d2'")
	d1.CheckOutput("status --all", 0, `d1 +ready.*d2 +drained +0 % +\w.*d3 +ready`)
	d1.CheckOutput("status --all --verbose", 0, `d1 +2 +ready .*d2 +1 +draining +0 .*d2 +2 +draining +0 .*d3 +1 +ready`)
	d1.CheckOutput("events --all --verbose", 0, `\[d3\] weight was requested.*\[d2\] drain was requested from "d1".*\[d1\] took`)

	started := func() (names []string) {
		events, _, err := feed.Next(t.Context())
		l.Must(err)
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
	d3.Kill()
	d1.CheckOutput("status --all", 0, `d3 +\w+ +\d+ % +no answer`)
	d1.CheckOutput("events --all --verbose", 1, `\[d2\].*d3 is unreachable`)
	d1.CheckOutput("events --all", 1, `d2 drained at the request of d1.*saru: .*d3`)
	d3.Start()
	l.Eventually("the feed notices the restart", func() string {
		if !slices.Equal(started(), []string{"d3"}) {
			return "not yet"
		}
		return ""
	})
}

func TestRemoteRequestsInClusterWithRelease(t *testing.T) {
	need.Long(t)
	old := released.Binaries(t, released.Newest).Saru
	l := sarulab.New(t, 2, "")
	l.EditConfig(sarulab.Pace.Lease.String(), (3 * sarulab.Pace.Lease).String())
	d1, d2 := l.Nodes[0], l.Nodes[1]
	d1.Start()
	d2.StartProgram(old)
	l.AwaitBuckets("both share", l.SharedBy(2))
	d1.AwaitGossip("d2")
	d2.AwaitGossip("d1")
	for from, to := range map[*sarulab.Node]string{d1: "d2", d2: "d1"} {
		from.CheckOutput("status --verbose "+to, 0, "seen by "+to)
		from.CheckOutput("weight "+to+" 50", 0, to+" has weight 50")
		from.CheckOutput("events "+to, 0, "50")
		from.CheckOutput("drain "+to, 0, to+" is drained")
		from.CheckOutput("undrain "+to, 0, to)
		l.AwaitBuckets("both share again", l.SharedBy(2))
	}
	// The released command line understands today's daemon.
	for _, command := range []string{"status", "status --all", "events --all", "buckets", "explain tcp 10.9.0.11:40000 10.9.0.100:80", "freeze", "unfreeze"} {
		if out, err := exec.Command(old, append(strings.Fields(command), "--config", d1.Conf)...).CombinedOutput(); err != nil {
			t.Errorf("saru %s: %v: %s", command, err, out)
		}
	}
}

// Many operators query another director at once. All get an answer, although a member accepts
// only a few connections.
func TestBurstOfRemoteQueriesIsAnswered(t *testing.T) {
	need.Long(t)
	l := sarulab.New(t, 2, "")
	l.Start()
	c := l.Nodes[0].AwaitGossip("d2")
	var asking errgroup.Group
	for range 30 {
		asking.Go(func() error { _, err := c.Status(t.Context(), "d2"); return err })
	}
	l.Must(asking.Wait())
}

// The local member lacks a share, as a witness does, and restarts.
func TestEventFeedSurvivesLocalRestart(t *testing.T) {
	need.Long(t)
	l := sarulab.New(t, 2, "")
	d1, d2 := l.Nodes[0], l.Nodes[1]
	d2.EditOwnConfig("[share]", "[[share]]\nid = 2\naddresses = ['10.9.0.101']\ninterface = 'eth0'\ntarget = 'local'\n[[share]]")
	l.Start()
	d1.AwaitGossip("d2")

	lines := followEvents(d1, true)
	prints := func(text string) {
		t.Helper()
		for !strings.Contains(lines.Text(), text) {
			if !lines.Scan() {
				t.Fatalf("the feed ended before %q: %v", text, lines.Err())
			}
		}
	}
	prints("[d2] share 2: saru")
	d1.Kill()
	prints("saru: ")
	d1.Start()
	prints("[d1] saru")
}
