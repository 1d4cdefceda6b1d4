package main

import (
	"syscall"
	"testing"
)

// A share restarts on a changed interface with the configuration that is in force. A
// mistake in the file must not keep it closed.
func TestShareRestartsBesideABrokenFile(t *testing.T) {
	l := newLab(t, 1, "")
	d := l.nodes[0]
	d.start()
	l.until("it serves", l.shared(1))
	l.edit(`"eth0"`, `eth0`)
	d.signal(syscall.SIGHUP)
	d.exits("health", 1, "reload was refused")

	l.run(d.ns, "ip link del eth0")
	l.plug(d.ns, "br0", d.name, d.addr)
	d.warns("restarting the share")
	l.until("it serves again", l.shared(1))
	d.exits("health", 1, "reload was refused")
}
