package datapath

import (
	"fmt"
	"testing"
	"time"

	"saru/test/lib/need"
	"saru/test/lib/released"
	"saru/test/lib/sarulab"
)

func TestFastPathLosesNothingWhenAutoModeChanges(t *testing.T) {
	need.IPVS(t, need.CountedClock)
	need.BPF(t)
	need.Long(t)
	for _, hook := range []string{"tc", "xdp"} {
		t.Run(hook, func(t *testing.T) {
			l := newFastPathPair(t, "auto", hook)
			d1, d2 := l.Nodes[0], l.Nodes[1]
			l.Start()
			d1.Await(sarulab.UsesMode("flood"))
			stop := l.StartClient("client", "br0", "10.9.0.1")
			defer stop()
			awaitFastPackets(d1, hook)
			began := time.Now()
			checkFastPathCarriesMost(l, "flood", hook, d1, d2)

			l.DropAtSwitch("ingress", sarulab.ARPWithSharedMAC, d1, d2)
			checkFastPathCarriesMost(l, "forward", hook, d1, d2)

			l.StopDropping()
			l.Must(d1.Command("check"))
			l.Must(d1.Command("reload"))
			checkFastPathCarriesMost(l, "flood", hook, d1, d2)
			if s := l.LogTraffic("to forwarding and back", began); s.Lost > 0 {
				t.Errorf("%d datagrams are lost", s.Lost)
			}

			// A lone director needs the fast path most.
			l.StopCleanly(d2)
			checkFastPathCarriesMost(l, "forward", hook, d1)
			stop()
			l.CheckNoDuplicates()
		})
	}
}

func TestFastPathInAutoModeWorksBesideRelease(t *testing.T) {
	need.IPVS(t, need.CountedClock)
	need.BPF(t)
	need.Long(t)
	l := newFastPathPair(t, "auto", "tc")
	d1, d2 := l.Nodes[0], l.Nodes[1]
	d2.EditOwnConfig(`fast_path = "tc"`, "")
	d1.Start()
	d2.StartRelease(released.Newest)
	l.AwaitBuckets("both share", l.SharedBy(2))
	d1.Await(sarulab.UsesMode("flood"))
	stop := l.StartClient("client", "br0", "10.9.0.1")
	defer stop()
	awaitFastPackets(d1, "tc")
	began := time.Now()
	checkFastPathCarriesMost(l, "flood", "tc", d1)
	if s := l.LogTraffic("beside the release", began); s.Lost > 0 || len(s.By) != 2 {
		t.Errorf("both must serve without loss: %+v", s)
	}
	stop()
	l.CheckNoDuplicates()
}

// newFastPathPair gives each director a real server of its own, whose datagrams show what it has forwarded.
func newFastPathPair(t *testing.T, mode, hook string) *sarulab.Lab {
	l := sarulab.New(t, 2, "")
	l.EditConfig(`target = "local"`, fmt.Sprintf("mode = %q\nbackend = 'bpf'\nfast_path = %q", mode, hook))
	for i, n := range l.Nodes {
		if hook == "xdp" {
			useBondForXDP(n)
		}
		addRealServer(n, n.Name, fmt.Sprint("10.9.0.", 21+i))
	}
	// So few flows send often enough for the fast path, and both directors get some.
	l.Ledger.Flows = 20
	return l
}

// checkFastPathCarriesMost waits for a mode. It checks that the client follows that mode, and that most of
// each director's datagrams bypass IPVS.
func checkFastPathCarriesMost(l *sarulab.Lab, mode, hook string, directors ...*sarulab.Node) {
	l.Helper()
	for _, n := range directors {
		n.Await(sarulab.UsesMode(mode), hasFastPathHook(hook))
	}
	var handedOn uint64
	for _, n := range directors {
		before, err := n.Status()
		l.Must(err)
		began := time.Now()
		time.Sleep(2 * time.Second)
		arrived := uint64(len(l.Ledger.ArrivedAt(n.Name, began)))
		after, err := n.Status()
		l.Must(err)
		handedOn += after.Filter.ForwardedPackets - before.Filter.ForwardedPackets
		if fast := after.Share.FastPath.Packets - before.Share.FastPath.Packets; fast <= arrived/2 {
			l.Errorf("using %s, %d of %s's %d datagrams took the fast path", mode, fast, n.Name, arrived)
		}
	}
	isHandingOn := handedOn > uint64(sarulab.Pace.Rate/10)
	if len(directors) > 1 && isHandingOn != (mode == "forward") {
		l.Errorf("using %s, the master handed on %d packets", mode, handedOn)
	}
}
