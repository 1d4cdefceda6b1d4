package datapath

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"saru/test/lib/need"
	"saru/test/lib/released"
	"saru/test/lib/sarulab"
)

// A new division does not close the share beside a released director, nor
// after the upgrade. A released director can still join afterwards.
func TestDivisionChangesBesideRelease(t *testing.T) {
	need.IPVS(t, need.CountedClock)
	need.Long(t)
	old := released.Binaries(t, released.Newest).Saru
	l := sarulab.New(t, 3, "")
	l.EditConfig(`target = "local"`, `target = "ipvs"`)
	d1, d3 := l.Nodes[0], l.Nodes[2]
	services := 0
	addService := func() {
		services++
		for _, n := range l.Nodes {
			l.RunIn(n.NS, fmt.Sprintf("ipvsadm -A -t 10.9.0.100:%d -s rr -p 300", services))
			l.RunIn(n.NS, fmt.Sprintf("ipvsadm -a -t 10.9.0.100:%d -r %s -g", services, n.Addr))
		}
	}
	seen := 0
	// divided waits until all directors have the new division, and returns d1's events since
	// the last call.
	divided := func(when string) (news string) {
		t.Helper()
		l.Eventually(when, func() string {
			for _, n := range l.Nodes {
				if st, err := n.Status(); err != nil || len(st.Share.Services) != services {
					return fmt.Sprintf("%s: %+v, %v", n.Name, st, err)
				}
			}
			return ""
		})
		l.AwaitBuckets(when, l.SharedBy(3))
		events, err := d1.Saru("events", "--verbose")
		l.Must(err)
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
	startReleased := func() { d3.StartProgram(old) }
	stop := func() { d3.Signal(syscall.SIGTERM); d3.Wait() }

	addService()
	d1.Start()
	l.Nodes[1].Start()
	startReleased()
	undisturbed("at the start", 0)
	addService()
	undisturbed("beside the release", 1)

	stop()
	d3.Start()
	undisturbed("upgraded", 0)
	addService()
	undisturbed("changed after the upgrade", 1)

	stop()
	startReleased()
	undisturbed("downgraded", 0)
}
