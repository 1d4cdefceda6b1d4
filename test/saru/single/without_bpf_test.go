package main

import (
	"syscall"
	"testing"
)

func TestModeSingleFencesAFrozenOwnerWithoutBPF(t *testing.T) {
	l := newOwnerNetworkLab(t, 2)
	d1, d2 := l.nodes[0], l.nodes[1]
	d1.startWith(nil, "setpriv", "--bounding-set=-bpf,-sys_admin")
	l.checkOwner(d1)
	d1.awaitLogText("nftables alone")
	d2.start()
	d2.await(isServedBy("d1"))
	d1.signal(syscall.SIGSTOP)
	defer d1.signal(syscall.SIGCONT)
	l.awaitFenced(d1)
	l.checkOwner(d2)
}

// The crashed run's relabeler gives frames a MAC for which the new filter has no lease.
func TestModeSingleServesWithoutBPFAfterACrashWithIt(t *testing.T) {
	l := newOwnerNetworkLab(t, 1)
	d1 := l.nodes[0]
	d1.start()
	l.checkOwner(d1)
	d1.kill()
	d1.startWith(nil, "setpriv", "--bounding-set=-bpf,-sys_admin")
	l.checkOwner(d1)
}
