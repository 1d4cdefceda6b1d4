package main

import (
	"os"
	"strings"
	"syscall"
	"testing"
)

// Every command that asks the daemon works while the file is broken, and with --socket also
// while it is gone.
func TestCommandsBesideABrokenFile(t *testing.T) {
	l := newLab(t, 2, "")
	d := l.nodes[0]
	l.start()
	all := func(flags ...string) {
		t.Helper()
		for _, command := range []string{"status", "events", "buckets", "explain tcp 10.9.0.1:4000 10.9.0.100:80", "weight 100", "freeze", "unfreeze", "drain", "undrain"} {
			l.must(d.tell(append(strings.Fields(command), flags...)...))
		}
	}
	l.edit("[share]", "wieght = 5\n[share")
	d.signal(syscall.SIGHUP)
	d.exits("health", 1, "the last reload was refused")
	all()
	l.must(os.Remove(d.conf))
	all("--socket", l.dir+"/d1.sock")
}

// Two voters are warned of, and the outage at the first death is reported with its cause.
func TestOutageOfTwoVoters(t *testing.T) {
	l := newLab(t, 2, "")
	d := l.nodes[0]
	l.edit("[share]", "quorum = 'majority'\nvoters = ['d1', 'd2']\n[share]")
	l.start()
	d.warns("survives no failure")
	l.nodes[1].kill()
	d.exits("health", 2, "NOBODY serves")
	d.warns("d2 is unreachable")
	d.warns("no lease")
	d.exits("status", 0, "! this node is degraded: hears no majority")
}

// A VRRP router on the LAN may use the same MAC.
func TestMACOfVRRP(t *testing.T) {
	l := newLab(t, 1, "")
	d := l.nodes[0]
	l.edit("[share]", "[share]\nmac = '00:00:5e:00:01:c9'")
	if out, err := d.saru("check"); err != nil || !strings.Contains(out, "VRRP router 201") {
		t.Fatalf("check: %v, %s", err, out)
	}
	d.start()
	d.warns("VRRP router 201")
}
