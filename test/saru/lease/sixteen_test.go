package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"saru/internal/saru/api"
	"saru/test/need"
)

// Sixteen directors, the most that saru is designed for, start at once and share the buckets
// evenly. Five lose their power at the same moment and return, and then all but one leave. No
// datagram is ever accepted twice.
func TestSixteenDirectorsShareEvenly(t *testing.T) {
	need.Native(t)
	directors, failing := 16, 5
	// Sixteen daemons use about 70 % of two processors. Under the race detector eight use as much, so
	// the test then has only eight.
	if need.HasRaceDetector {
		directors, failing = 8, 3
	}
	l := newLab(t, directors, "")
	for _, n := range l.nodes {
		b, err := os.ReadFile(n.conf)
		l.must(err)
		// The lease is long, since two processors do the work of thirty-two.
		text := strings.Replace(string(b), fmt.Sprintf("lease = %q", pace.lease), fmt.Sprintf("lease = %q", 4*time.Second), 1)
		l.must(os.WriteFile(n.conf, []byte(text), 0o600))
		n.start()
	}
	evenly := func(k int) func(map[string]int) bool {
		return func(open map[string]int) bool {
			sum := 0
			for _, b := range open {
				if b < 256/k || b > 256/k+1 {
					return false
				}
				sum += b
			}
			return len(open) == k && sum == 256
		}
	}
	l.awaitBuckets("all share", evenly(directors))
	out, err := l.nodes[7].saru("status")
	l.must(err)
	t.Logf("saru status:\n%s", out)
	stop := l.startTraffic()
	defer stop()

	sentCounts := func() (group, beats uint64) {
		st, err := l.nodes[7].status()
		l.must(err)
		at := slices.IndexFunc(st.HeartbeatPaths, func(p api.HeartbeatPathStatus) bool { return p.Name == "group" })
		return st.HeartbeatPaths[at].MessagesSent, st.Engine.LastHeartbeatNumber
	}
	group, beats := sentCounts()
	mark := time.Now()
	time.Sleep(time.Second)
	// For each of its own heartbeats the director also answers all the others, but not by
	// multicast.
	if g, b := sentCounts(); g-group > 2*(b-beats)+2 {
		t.Errorf("%d messages to the group beside %d heartbeats: what is for one director goes to all", g-group, b-beats)
	}
	if s := l.logTraffic("steady", mark); len(s.By) != directors {
		t.Errorf("datagrams are accepted by %v; want all %d", s.By, directors)
	}
	dead := l.nodes[:failing]
	mark = time.Now()
	for _, n := range dead {
		n.setLink(false)
		n.signal(syscall.SIGKILL)
	}
	for _, n := range dead {
		n.wait()
	}
	l.awaitBuckets("the others have all", evenly(directors-len(dead)))
	l.logTraffic("some lose their power", mark)
	mark = time.Now()
	for _, n := range dead {
		n.setLink(true)
		n.start()
	}
	l.awaitBuckets("all share again", evenly(directors))
	l.logTraffic("they return", mark)
	mark = time.Now()
	for _, n := range l.nodes[1:] {
		n.signal(syscall.SIGTERM)
	}
	for _, n := range l.nodes[1:] {
		if code := n.wait(); code != 0 {
			t.Errorf("%s: exit status %d after SIGTERM", n.name, code)
		}
		l.checkKernelIsClean(n)
	}
	l.awaitBuckets("the last one has all", evenly(1))
	l.logTraffic("all but one leave at once", mark)
	stop()
	l.checkNoDuplicates()
}
