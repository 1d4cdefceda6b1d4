package main

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"
)

// While planned moves are frozen a new director gets no bucket, but a failure still moves the
// share.
func TestFreezeStopsOnlyPlannedMoves(t *testing.T) {
	l := newLab(t, 2, "")
	d1, d2 := l.nodes[0], l.nodes[1]
	d1.start()
	l.awaitBuckets("one serves", l.sharedBy(1))
	if out, err := d1.saru("drain"); err == nil || !strings.Contains(out, "no other director is ready") {
		t.Errorf("drain without a taker: %v, %q", err, out)
	}
	if st, err := d1.status(); err != nil || st.Share.OpenBuckets != 256 {
		t.Errorf("after a drain without a taker: %+v, %v; want all buckets here", st, err)
	}
	if out, err := d1.saru("undrain"); err != nil {
		t.Errorf("undrain: %v, %q", err, out)
	}
	if out, err := d1.saru("freeze"); err != nil {
		t.Errorf("freeze: %v, %q", err, out)
	}
	d2.start()
	l.awaitBuckets("the newcomer is ready and knows", func(map[string]int) bool {
		st, err := d2.status()
		return err == nil && st.State == "ready" && st.PlannedMovesFrozen
	})
	time.Sleep(time.Second)
	if st, err := d2.status(); err != nil || st.Share.OpenBuckets != 0 {
		t.Errorf("frozen: the newcomer has %+v, %v; want nothing", st, err)
	}
	if out, err := d2.saru("unfreeze"); err != nil {
		t.Errorf("unfreeze: %v, %q", err, out)
	}
	l.awaitBuckets("two share", l.sharedBy(2))
	if out, err := d1.saru("freeze"); err != nil {
		t.Errorf("freeze: %v, %q", err, out)
	}
	d1.signal(syscall.SIGKILL)
	d1.wait()
	l.awaitBuckets("a failure moves the share", func(open map[string]int) bool { return open["d2"] == 256 })
}

// A weight changes at run time, by command or by a reload. A reload also names the keys that
// need a restart.
func TestWeightChangesByCommandAndReload(t *testing.T) {
	l := newLab(t, 2, "")
	d1, d2 := l.nodes[0], l.nodes[1]
	d1.start()
	d2.start()
	l.awaitBuckets("two share", l.sharedBy(2))
	has := func(n1 int) func(map[string]int) bool {
		return func(open map[string]int) bool { return open["d1"] == n1 && open["d2"] == 256-n1 }
	}
	if out, err := d1.saru("weight", "300"); err != nil {
		t.Fatalf("weight: %v: %s", err, out)
	}
	l.awaitBuckets("d1 has three quarters", has(192))
	for _, bad := range []string{"0", "x", "100000000"} {
		var exit *exec.ExitError
		if out, err := d1.saru("weight", bad); !errors.As(err, &exit) || exit.ExitCode() != 2 || !strings.Contains(out, bad) {
			t.Errorf("weight %s: %v: %s", bad, err, out)
		}
	}
	b, err := os.ReadFile(d2.conf)
	l.must(err)
	text := strings.Replace(string(b), "[share]", "weight = 900\nping = [\"10.9.0.2\"]\n[share]\nbuckets = 128", 1)
	l.must(os.WriteFile(d2.conf, []byte(text), 0o600))
	d2.signal(syscall.SIGHUP)
	l.awaitBuckets("d2 has three quarters", has(64))
	// An invalid configuration changes nothing.
	l.must(os.WriteFile(d2.conf, []byte(text+"colour = 1\n[share\n"), 0o600))
	d2.signal(syscall.SIGHUP)
	l.awaitBuckets("the log says so", func(map[string]int) bool {
		log, err := os.ReadFile(d2.conf + ".log")
		return err == nil && strings.Contains(string(log), "the configuration was not reloaded")
	})
	out, err := d2.saru("status")
	if refused := "the last reload was refused: "; err != nil || !strings.Contains(out, refused) {
		t.Errorf("status beside a broken configuration: %v; %q is not in\n%s", err, refused, out)
	}
	out, err = d2.saru("events", "--verbose")
	l.must(err)
	for _, want := range []string{
		"the weight of this node is 900", "cluster.ping is [10.9.0.2], was []", "share.buckets has changed from 256 to 128; restart saru to apply the change",
		"the configuration was not reloaded: ", d2.conf + ":", "from d1 to d2: the weight of d2 is 900, was 100",
	} {
		if !strings.Contains(out, want) {
			t.Errorf("%q is not among the events:\n%s", want, out)
		}
	}
	l.must(os.WriteFile(d2.conf, b, 0o600))
	d2.signal(syscall.SIGHUP)
	l.awaitBuckets("status is content again", func(map[string]int) bool {
		st, err := d2.status()
		return err == nil && st.ReloadError == ""
	})
}

// Directors that were drained for a reboot get nothing back when the last one is drained by
// mistake.
func TestLastDirectorKeepsShareWhenDrained(t *testing.T) {
	l := newLab(t, 3, "")
	// The lease is long, since an expired one would rightly move the share.
	l.editConfig(pace.lease.String(), (3 * pace.lease).String())
	l.start()
	for _, n := range l.nodes[1:] {
		l.must(n.command("drain"))
	}
	if out, err := l.nodes[0].saru("drain"); err == nil || !strings.Contains(out, "no other director is ready") {
		t.Errorf("drain of the last director: %v, %q", err, out)
	}
	for i, want := range []int{256, 0, 0} {
		if st, err := l.nodes[i].status(); err != nil || st.Share.AssignedBuckets != want || st.Share.OpenBuckets != want {
			t.Errorf("%s: %+v, %v; want %d buckets", l.nodes[i].name, st.Share, err, want)
		}
	}
	l.must(l.nodes[1].command("undrain"))
	l.awaitBuckets("the share moves on", func(open map[string]int) bool { return open["d2"] == 256 })
}

// A drain reports that a freeze holds it up, and goes on when the freeze ends.
func TestDrainWaitsForUnfreeze(t *testing.T) {
	l := newLab(t, 2, "")
	l.editConfig(pace.lease.String(), (3 * pace.lease).String())
	d1, d2 := l.nodes[0], l.nodes[1]
	l.start()
	l.must(d1.command("freeze"))
	d2.await(isFrozen, hasProblem("frozen"))
	if out, err := d2.saru("drain"); err == nil || !strings.Contains(out, "saru unfreeze") {
		t.Errorf("drain: %v, %q", err, out)
	}
	l.must(d1.command("unfreeze"))
	l.awaitBuckets("the share moves on", func(open map[string]int) bool { return open["d1"] == 256 })
}
