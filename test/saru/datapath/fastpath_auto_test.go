package main

import (
	"fmt"
	"testing"
	"time"

	"saru/test/need"
	"saru/test/released"
)

func TestFastPathLosesNothingWhenAutoModeChanges(t *testing.T) {
	need.IPVS(t, need.CountedClock)
	need.BPF(t)
	need.Long(t)
	for _, hook := range []string{"tc", "xdp"} {
		t.Run(hook, func(t *testing.T) {
			l := newFastPathPair(t, "auto", hook)
			d1, d2 := l.nodes[0], l.nodes[1]
			l.start()
			d1.await(usesMode("flood"))
			stop := l.startClient("client", "br0", "10.9.0.1")
			defer stop()
			d1.awaitFastPackets(hook)
			began := time.Now()
			l.checkFastPathCarriesMost("flood", hook, d1, d2)

			l.dropAtSwitch("ingress", arpWithSharedMAC, d1, d2)
			l.checkFastPathCarriesMost("forward", hook, d1, d2)

			l.stopDropping()
			l.must(d1.command("check"))
			l.must(d1.command("reload"))
			l.checkFastPathCarriesMost("flood", hook, d1, d2)
			if s := l.logTraffic("to forwarding and back", began); s.Lost > 0 {
				t.Errorf("%d datagrams are lost", s.Lost)
			}

			// A lone director needs the fast path most.
			l.stopCleanly(d2)
			l.checkFastPathCarriesMost("forward", hook, d1)
			stop()
			l.checkNoDuplicates()
		})
	}
}

func TestFastPathInAutoModeWorksBesideRelease(t *testing.T) {
	need.IPVS(t, need.CountedClock)
	need.BPF(t)
	need.Long(t)
	l := newFastPathPair(t, "auto", "tc")
	d1, d2 := l.nodes[0], l.nodes[1]
	d2.editOwnConfig(`fast_path = "tc"`, "")
	d1.start()
	d2.startRelease(released.V040)
	l.awaitBuckets("both share", l.sharedBy(2))
	d1.await(usesMode("flood"))
	stop := l.startClient("client", "br0", "10.9.0.1")
	defer stop()
	d1.awaitFastPackets("tc")
	began := time.Now()
	l.checkFastPathCarriesMost("flood", "tc", d1)
	if s := l.logTraffic("beside 0.4.0", began); s.Lost > 0 || len(s.By) != 2 {
		t.Errorf("both must serve without loss: %+v", s)
	}
	stop()
	l.checkNoDuplicates()
}

// newFastPathPair gives each director a real server of its own, whose datagrams show what it has forwarded.
func newFastPathPair(t *testing.T, mode, hook string) *lab {
	l := newLab(t, 2, "")
	l.editConfig(`target = "local"`, fmt.Sprintf("mode = %q\nbackend = 'bpf'\nfast_path = %q", mode, hook))
	for i, n := range l.nodes {
		if hook == "xdp" {
			n.useBondForXDP()
		}
		n.addRealServer(n.name, fmt.Sprint("10.9.0.", 21+i))
	}
	// So few flows send often enough for the fast path, and both directors get some.
	l.ledger.Flows = 20
	return l
}

// checkFastPathCarriesMost waits for a mode. It checks that the client follows that mode, and that most of
// each director's datagrams bypass IPVS.
func (l *lab) checkFastPathCarriesMost(mode, hook string, directors ...*node) {
	l.Helper()
	for _, n := range directors {
		n.await(usesMode(mode), hasFastPathHook(hook))
	}
	var handedOn uint64
	for _, n := range directors {
		before, err := n.status()
		l.must(err)
		began := time.Now()
		time.Sleep(2 * time.Second)
		arrived := uint64(len(l.ledger.ArrivedAt(n.name, began)))
		after, err := n.status()
		l.must(err)
		handedOn += after.Filter.ForwardedPackets - before.Filter.ForwardedPackets
		if fast := after.Share.FastPath.Packets - before.Share.FastPath.Packets; fast <= arrived/2 {
			l.Errorf("using %s, %d of %s's %d datagrams took the fast path", mode, fast, n.name, arrived)
		}
	}
	isHandingOn := handedOn > uint64(pace.rate/10)
	if len(directors) > 1 && isHandingOn != (mode == "forward") {
		l.Errorf("using %s, the master handed on %d packets", mode, handedOn)
	}
}
