package main

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"saru/test/need"
	"saru/test/released"
)

// A new division closes the share beside a director of 0.1.0, but not beside one of 0.2.0, nor
// after the upgrade. A released director can still join afterwards.
func TestDivisionChangesWhenPeerRunsOlderRelease(t *testing.T) {
	need.IPVS(t, need.CountedClock)
	need.Long(t)
	released.ForEach(t, testDivisionBesideReleased)
}

func testDivisionBesideReleased(t *testing.T, r released.Release) {
	released.VariationUnlessNewest(t, r)
	old := released.Binaries(t, r).Saru
	l := newLab(t, 3, "")
	l.editConfig(`target = "local"`, `target = "ipvs"`)
	d1, d3 := l.nodes[0], l.nodes[2]
	services := 0
	addService := func() {
		services++
		for _, n := range l.nodes {
			l.run(n.ns, fmt.Sprintf("ipvsadm -A -t 10.9.0.100:%d -s rr -p 300", services))
			l.run(n.ns, fmt.Sprintf("ipvsadm -a -t 10.9.0.100:%d -r %s -g", services, n.addr))
		}
	}
	seen := 0
	// divided waits until all directors have the new division, and returns d1's events since
	// the last call.
	divided := func(when string) (news string) {
		t.Helper()
		l.eventually(when, func() string {
			for _, n := range l.nodes {
				if st, err := n.status(); err != nil || len(st.Share.Services) != services {
					return fmt.Sprintf("%s: %+v, %v", n.name, st, err)
				}
			}
			return ""
		})
		l.awaitBuckets(when, l.sharedBy(3))
		events, err := d1.saru("events", "--verbose")
		l.must(err)
		news, seen = events[seen:], len(events)
		return news
	}
	const closes, switches = "the share closes", "dividing by the new"
	undisturbed := func(when string, changes int) {
		t.Helper()
		if events := divided(when); strings.Contains(events, closes) || strings.Count(events, switches) != changes {
			t.Fatalf("%s: want no closing and %d switches:\n%s", when, changes, events)
		}
	}
	startReleased := func() { d3.startWith(nil, "sh", "-c", `shift; exec "$0" "$@"`, old) }
	stop := func() { d3.signal(syscall.SIGTERM); d3.wait() }

	addService()
	d1.start()
	l.nodes[1].start()
	startReleased()
	undisturbed("at the start", 0)
	addService()
	if r == released.V010 {
		// If the released director closes first, d1 no longer has to.
		events := divided("beside the release")
		before, _, switched := strings.Cut(events, switches)
		if switched == strings.Contains(events, closes) || switched && !strings.Contains(before, "d3 is fenced") {
			t.Fatalf("want d1 to close, or to switch after d3 has closed:\n%s", events)
		}
	} else {
		undisturbed("beside the release", 1)
	}

	stop()
	d3.start()
	undisturbed("upgraded", 0)
	addService()
	undisturbed("changed after the upgrade", 1)

	stop()
	startReleased()
	undisturbed("downgraded", 0)
}
