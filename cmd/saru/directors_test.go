package main

import (
	"errors"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"saru/internal/control"
	"saru/internal/saru/api"
	"saru/test/released"
)

// prints runs a command once, and checks its exit status and its output.
func (n *node) prints(command string, status int, pattern string) {
	n.Helper()
	out, err := n.saru(strings.Fields(command)...)
	got := 0
	if exit, is := errors.AsType[*exec.ExitError](err); is {
		got = exit.ExitCode()
	}
	if got != status || !regexp.MustCompile("(?s)"+pattern).MatchString(out) {
		n.Fatalf("saru %s: status %d, want %d and %q:\n%s", command, got, status, pattern, out)
	}
}

// hearsFrom waits until gossip has brought the others' addresses, which may follow their heartbeats.
func (n *node) hearsFrom(others ...string) api.Client {
	n.Helper()
	c := api.Client{Local: control.NewClient(n.dir + "/" + n.name + ".sock")}
	n.eventually("gossip has the others", func() string {
		for _, name := range others {
			if _, err := c.Status(n.Context(), name); err != nil && strings.Contains(err.Error(), "unreachable") {
				return err.Error()
			}
		}
		return ""
	})
	return c
}

func TestClusterFromOnePlace(t *testing.T) {
	l := newLab(t, 3, "[[share]]\nid = 2\naddresses = ['10.9.0.101']\ninterface = 'eth0'\ntarget = 'local'")
	l.edit("[share]", "[[share]]")
	l.edit(pace.lease.String(), (3 * pace.lease).String())
	l.start()
	d1, d3 := l.nodes[0], l.nodes[2]
	feed := api.Feed{Client: d1.hearsFrom("d2", "d3")}
	d1.prints("status 10.9.0.4", 0, "seen by d3")
	d1.prints("drain d4", 2, "use one of d1, d2, d3")
	d1.prints("weight D3 50", 0, "^d3 has weight 50\n$")
	d1.prints("events d3", 0, "share 2: the weight of this node is 50")

	d1.prints("freeze", 0, "stopped on all directors")
	l.nodes[1].exits("status", 0, "planned moves are stopped")
	d1.prints("drain d2", 1, "d2: .*saru unfreeze")
	d1.prints("undrain d2", 0, "no bucket moves until 'saru unfreeze'")
	d1.prints("unfreeze", 0, "resume")

	d1.prints("drain d2", 0, "d2 is drained until 'saru undrain d2'")
	d1.prints("status --all", 0, `d1 +2 +ready .*d2 +1 +draining +0 .*d2 +2 +draining +0 .*d3 +1 +ready`)
	d1.prints("events --all", 0, `\[d3\] weight was requested.*\[d2\] drain was requested from "d1".*\[d1\] took`)

	started := func() (names []string) {
		events, _, err := feed.Next(t.Context())
		l.must(err)
		for _, e := range events {
			if e.Seq == 1 && e.Share == 0 {
				names = append(names, e.Director)
			}
		}
		return names
	}
	if first, second := started(), started(); len(first) != 3 || len(second) != 0 {
		t.Errorf("the feed has the starts of %v, then of %v", first, second)
	}
	d3.kill()
	d1.prints("status --all", 0, `! d3 is unreachable.*d2 +1 +draining.*d3 +- +no answer`)
	d1.prints("events --all", 1, `\[d2\].*d3 is unreachable`)
	d3.start()
	l.eventually("the feed notices the restart", func() string {
		if !slices.Equal(started(), []string{"d3"}) {
			return "not yet"
		}
		return ""
	})
}

func TestRequestsBesideAReleasedDirector(t *testing.T) {
	if testing.Short() {
		t.Skip("builds the releases: make test-console")
	}
	released.ForEach(t, func(t *testing.T, r released.Release) {
		old := released.Binaries(t, r).Saru
		l := newLab(t, 2, "")
		l.edit(pace.lease.String(), (3 * pace.lease).String())
		d1, d2 := l.nodes[0], l.nodes[1]
		d1.start()
		d2.startWith(nil, "sh", "-c", `shift; exec "$0" "$@"`, old)
		l.until("both share", l.shared(2))
		d1.hearsFrom("d2")
		if r == released.V010 {
			d1.prints("drain d2", 1, "d2 runs saru .* run the command there, or upgrade it")
			d2.prints("drain d1", 1, "restart it to finish the upgrade")
			d2.prints("drain d2", 0, "this director is drained")
			return
		}
		d2.hearsFrom("d1")
		for from, to := range map[*node]string{d1: "d2", d2: "d1"} {
			from.prints("status "+to, 0, "seen by "+to)
			from.prints("weight "+to+" 50", 0, to+" has weight 50")
			from.prints("events "+to, 0, "50")
			from.prints("drain "+to, 0, to+" is drained")
			from.prints("undrain "+to, 0, to)
			l.until("both share again", l.shared(2))
		}
		// The released command line understands today's daemon.
		for _, command := range []string{"status", "status --all", "events --all", "buckets", "explain tcp 10.9.0.11:40000 10.9.0.100:80", "freeze", "unfreeze"} {
			if out, err := exec.Command(old, append(strings.Fields(command), "--config", d1.conf)...).CombinedOutput(); err != nil {
				t.Errorf("saru %s: %v: %s", command, err, out)
			}
		}
	})
}
