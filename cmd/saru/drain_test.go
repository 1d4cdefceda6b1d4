package main

import (
	"strings"
	"testing"
)

// Directors that were drained for a reboot get nothing back when the last one is drained by
// mistake.
func TestDrainOfTheLastDirector(t *testing.T) {
	l := newLab(t, 3, "")
	l.edit(pace.lease.String(), (3 * pace.lease).String()) // a lapsed lease would rightly move the share
	l.start()
	for _, n := range l.nodes[1:] {
		l.must(n.tell("drain"))
	}
	if out, err := l.nodes[0].saru("drain"); err == nil || !strings.Contains(out, "no other director is ready") {
		t.Errorf("drain of the last director: %v, %q", err, out)
	}
	for i, want := range []int{256, 0, 0} {
		if st, err := l.nodes[i].status(); err != nil || st.Share.Assigned != want || st.Share.Buckets != want {
			t.Errorf("%s: %+v, %v; want %d buckets", l.nodes[i].name, st.Share, err, want)
		}
	}
	l.must(l.nodes[1].tell("undrain"))
	l.until("the share moves on", func(open map[string]int) bool { return open["d2"] == 256 })
}

// A drain says that a freeze holds it up, and goes on when the freeze ends.
func TestDrainWhileFrozen(t *testing.T) {
	l := newLab(t, 2, "")
	l.edit(pace.lease.String(), (3 * pace.lease).String())
	d1, d2 := l.nodes[0], l.nodes[1]
	l.start()
	l.must(d1.tell("freeze"))
	d2.exits("status", 0, "planned moves are stopped")
	if out, err := d2.saru("drain"); err == nil || !strings.Contains(out, "saru unfreeze") {
		t.Errorf("drain: %v, %q", err, out)
	}
	l.must(d1.tell("unfreeze"))
	l.until("the share moves on", func(open map[string]int) bool { return open["d1"] == 256 })
}
