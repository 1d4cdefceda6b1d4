package main

import (
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"
)

// Every user can read the line in 'systemctl status'.
func TestRefusedReloadShowsNoCommandLine(t *testing.T) {
	l := newLab(t, 1, "[notify]\nrun = 'true --token=hunter2'")
	d := l.nodes[0]
	socket, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: l.dir + "/n", Net: "unixgram"})
	l.must(err)
	defer socket.Close()
	d.startWith([]string{"NOTIFY_SOCKET=" + l.dir + "/n"})
	l.awaitBuckets("it serves", l.sharedBy(1))
	l.editConfig("hunter2'", "hunter2 > /dev/null'")
	d.signal(syscall.SIGHUP)
	l.must(socket.SetDeadline(time.Now().Add(pace.timeout)))
	shown := ""
	for buf := make([]byte, 4096); !strings.Contains(shown, "needs a shell"); {
		size, err := socket.Read(buf)
		if shown += string(buf[:size]) + "\n"; err != nil {
			t.Fatalf("%v after %s", err, shown)
		}
	}
	status, _ := d.saru("status", "--json")
	events, _ := d.saru("events")
	log, _ := os.ReadFile(d.conf + ".log")
	if all := shown + status + events + string(log); strings.Contains(all, "hunter2") {
		t.Error(all)
	}
}
