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
