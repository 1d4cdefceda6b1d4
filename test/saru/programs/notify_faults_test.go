package main

import (
	"syscall"
	"testing"
)

func TestFailedNotifyProgramShowsOnEveryDirector(t *testing.T) {
	l := newLab(t, 2, "[notify]")
	d1, d2 := l.nodes[0], l.nodes[1]
	d1.editOwnConfig("[notify]", "[notify]\nrun = 'false'")
	l.start()
	d2.awaitStatusText("notify.run: false: exit status 1")
	if st, err := d1.status(); err != nil || len(st.Notify.Faults) != 1 {
		t.Errorf("notify.faults: %q, %v", st.Notify.Faults, err)
	}
	d1.editOwnConfig("\nrun = 'false'", "")
	d1.signal(syscall.SIGHUP)
	d2.awaitExit("health", 0, "")
}
