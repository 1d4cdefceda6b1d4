package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netns"

	"saru/internal/daemon/control"
	"saru/internal/saru/api"
)

// eventually waits until f returns "". After a minute it fails the test with f's last
// complaint.
func (l *lab) eventually(what string, f func() (complaint string)) {
	l.Helper()
	complaint := ""
	for end := time.Now().Add(60 * time.Second); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		if complaint = f(); complaint == "" {
			return
		}
	}
	l.Fatalf("%s: not within a minute: %s", what, complaint)
}

// awaitSettled waits until no director suppresses the resets of connections that IPVS does not
// know. A director that is its own real server has such connections.
func (l *lab) awaitSettled() {
	l.Helper()
	l.eventually("settled", func() string {
		for _, n := range l.nodes {
			if st, err := n.status(); err != nil || st.Filter.BucketsSuppressingResets > 0 || st.Share.IsDivisionChanging {
				return fmt.Sprintf("%s: %+v, %v", n.name, st, err)
			}
		}
		return ""
	})
}

// awaitBuckets waits until f accepts the numbers of open buckets, by director. Only directors
// that are ready or degraded are listed.
func (l *lab) awaitBuckets(what string, f func(open map[string]int) bool) {
	l.Helper()
	start := time.Now()
	var open map[string]int
	for time.Since(start) < pace.timeout {
		open = map[string]int{}
		for _, n := range l.nodes {
			if n.cmd == nil || n.paused {
				continue
			}
			if st, err := n.status(); err == nil && (st.State == "ready" || st.State == "degraded") {
				open[n.name] = st.Share.OpenBuckets
				if n.backend != "" && st.Share.OpenBuckets > 0 && st.Filter.Backend != "none" {
					l.must(n.backend.CheckInUse(st.Filter.Backend, st.Filter.XDP))
				}
			}
		}
		if f(open) {
			l.Logf("%s after %v: %v", what, time.Since(start).Round(10*time.Millisecond), open)
			return
		}
		time.Sleep(pace.pollInterval)
	}
	l.Fatalf("not %s: %v", what, open)
}

// sharedBy returns a condition for awaitBuckets: exactly k directors serve, and together they
// have all buckets.
func (l *lab) sharedBy(k int) func(map[string]int) bool {
	return func(open map[string]int) bool {
		sum := 0
		for _, b := range open {
			if b == 0 {
				return false
			}
			sum += b
		}
		return len(open) == k && sum == 256
	}
}

// servedWithout returns a condition for awaitBuckets: the directors other than bad have all
// buckets.
func servedWithout(bad *node) func(map[string]int) bool {
	return func(open map[string]int) bool {
		sum := 0
		for _, b := range open {
			sum += b
		}
		return open[bad.name] == 0 && sum == 256
	}
}

// isEvenlyShared is a condition for awaitBuckets: every director has its full share, so none
// is out or on trial.
func (l *lab) isEvenlyShared(open map[string]int) bool {
	return l.sharedBy(len(l.nodes))(open) && !slices.ContainsFunc(l.nodes, func(n *node) bool { return open[n.name] < 256/len(l.nodes) })
}

// awaitStatusText waits until the screen of 'saru status' contains text. It is for tests of
// wording, such as a cause or a remedy. Tests of behaviour use await.
func (n *node) awaitStatusText(text string) {
	n.Helper()
	n.eventually(fmt.Sprintf("the status of %s has %q", n.name, text), func() string {
		st, err := n.status()
		if err != nil {
			return err.Error()
		}
		st.RecentEvents = nil
		var out strings.Builder
		if n.must(st.Print(&out)); strings.Contains(unwrap(out.String()), unwrap(text)) {
			return ""
		}
		return out.String()
	})
}

// unwrap joins the lines and columns of a screen with single spaces.
func unwrap(screen string) string { return strings.Join(strings.Fields(screen), " ") }

// awaitLogText waits until a director's log contains text. It is for tests of wording, and for
// steps that only the log shows.
func (n *node) awaitLogText(text string) {
	n.Helper()
	n.eventually("the log of "+n.name, func() string {
		if b, err := os.ReadFile(n.conf + ".log"); err != nil || !strings.Contains(string(b), text) {
			return "lacks " + text
		}
		return ""
	})
}

// countLogText returns how often text stands in the log.
func (n *node) countLogText(text string) int {
	n.Helper()
	b, err := os.ReadFile(n.conf + ".log")
	n.must(err)
	return strings.Count(string(b), text)
}

// awaitExit repeats a subcommand until it exits with status and prints text. A text is for tests
// of wording; see awaitHealth.
func (n *node) awaitExit(command string, status int, text string) {
	n.Helper()
	n.eventually(fmt.Sprintf("'saru %s' exits with %d and prints %q", command, status, text), func() string {
		select {
		case err := <-n.done:
			n.cmd = nil
			n.Fatalf("the daemon has exited: %v", err)
		default:
		}
		out, err := n.saru(command)
		got := 0
		if exit, is := errors.AsType[*exec.ExitError](err); is {
			got = exit.ExitCode()
		}
		if got != status || !strings.Contains(out, text) {
			return fmt.Sprintf("status %d, %s", got, out)
		}
		return ""
	})
}

// awaitWarning is awaitLogText for the wording of a warning.
func (n *node) awaitWarning(text string) {
	n.Helper()
	n.eventually("a warning with "+text, func() string {
		log, err := os.ReadFile(n.conf + ".log")
		n.must(err)
		for line := range strings.Lines(string(log)) {
			if strings.Contains(line, "level=WARN") && strings.Contains(line, text) {
				return ""
			}
		}
		return "none"
	})
}

// checkOutput runs a command once, and checks its exit status and its output.
func (n *node) checkOutput(command string, status int, pattern string) {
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

// awaitGossip waits until gossip has brought the others' addresses, which may come later than
// their heartbeats. It returns a client of n's control socket.
func (n *node) awaitGossip(others ...string) api.Client {
	n.Helper()
	c := api.Client{LocalDaemon: control.NewClient(n.dir + "/" + n.name + ".sock")}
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

// awaitNeighbourMAC waits until a host's neighbour entry for addr has mac, if there is an
// entry at all. The host sends nothing meanwhile, so it can only learn the MAC from an
// announcement.
func (l *lab) awaitNeighbourMAC(host netns.NsHandle, addr, mac string) {
	l.Helper()
	l.eventually(addr+" is at "+mac, func() string {
		if entry := l.run(host, "ip neigh show "+addr); strings.Contains(entry, "lladdr") && !strings.Contains(entry, mac) {
			return entry
		}
		return ""
	})
}
