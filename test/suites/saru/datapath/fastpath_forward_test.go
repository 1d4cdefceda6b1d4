package datapath

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"saru/test/lib/need"
	"saru/test/lib/released"
	"saru/test/lib/sarulab"
)

func TestFastPathCarriesForwardedPackets(t *testing.T) {
	need.IPVS(t, need.CountedClock)
	need.BPF(t)
	need.Long(t)
	// TestFastPathFlowsSurvivePowerCutInModeForward shows this with TCP and syncd.
	need.Variation(t)
	for _, hook := range []string{"tc", "xdp"} {
		t.Run(hook, func(t *testing.T) {
			l := newFastPathPair(t, "forward", hook)
			d1, d2 := l.Nodes[0], l.Nodes[1]
			l.Start()
			stop := l.StartClient("client", "br0", "10.9.0.1")
			defer stop()
			awaitFastPackets(d1, hook)
			began := time.Now()
			checkFastPathCarriesMost(l, hook, d1, d2)
			l.Must(d1.Command("check"))
			l.Must(d1.Command("reload"))
			checkFastPathCarriesMost(l, hook, d1, d2)
			if s := l.LogTraffic("across a reload", began); s.Lost > 0 {
				t.Errorf("%d datagrams are lost", s.Lost)
			}

			// A lone director needs the fast path most.
			l.StopCleanly(d2)
			checkFastPathCarriesMost(l, hook, d1)
			stop()
			l.CheckNoDuplicates()
		})
	}
}

// XDP would hand the packets on before the stopping director could see them.
func TestStopSeesStaleARPEntryDespiteXDP(t *testing.T) {
	need.IPVS(t, need.CountedClock)
	need.BPF(t)
	need.Long(t)
	// TestStopServesOnAndFailsWhileRouterStillSendsClients shows this without the fast path.
	need.Variation(t)
	l := newFastPathPair(t, "forward", "xdp")
	l.Start()
	d1 := l.Nodes[0]
	client := l.NewNS()
	l.Plug(client, "br0", "client", "10.9.0.1")
	mac := strings.Fields(l.RunIn(d1.NS, "ip -br link show eth0"))[2]
	l.RunIn(client, "ip neigh replace "+sarulab.VIP4+" dev eth0 nud permanent lladdr "+mac)
	defer l.StartClientIn(client)()
	awaitFastPackets(d1, "xdp")
	d1.Signal(syscall.SIGTERM)
	if code := d1.Wait(); code != 1 || d1.CountLogText("still sends packets for "+sarulab.VIP4) == 0 {
		t.Errorf("the stop ends with status %d, or its log does not name the sender", code)
	}
}

func TestFastPathInModeForwardWorksBesideRelease(t *testing.T) {
	need.IPVS(t, need.CountedClock)
	need.BPF(t)
	need.Long(t)
	// TestFastPathFlowsSurvivePowerCutInModeForward shows this without the older release.
	need.Variation(t)
	l := newFastPathPair(t, "forward", "tc")
	d1, d2 := l.Nodes[0], l.Nodes[1]
	d2.EditOwnConfig(`fast_path = "tc"`, "")
	d1.Start()
	d2.StartRelease(released.Newest)
	l.AwaitBuckets("both share", l.SharedBy(2))
	stop := l.StartClient("client", "br0", "10.9.0.1")
	defer stop()
	awaitFastPackets(d1, "tc")
	began := time.Now()
	checkFastPathCarriesMost(l, "tc", d1)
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

// checkFastPathCarriesMost checks that the master hands packets on, and that most of
// each director's datagrams bypass IPVS.
func checkFastPathCarriesMost(l *sarulab.Lab, hook string, directors ...*sarulab.Node) {
	l.Helper()
	for _, n := range directors {
		n.Await(hasFastPathHook(hook))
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
			l.Errorf("%d of %s's %d datagrams took the fast path", fast, n.Name, arrived)
		}
	}
	isHandingOn := handedOn > uint64(sarulab.Pace.Rate/10)
	if len(directors) > 1 && !isHandingOn {
		l.Errorf("the master handed on %d packets", handedOn)
	}
}
