package engine

import (
	"log/slog"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"saru/conntable"
	"saru/internal/syncd/source"
	"saru/syncproto/peer/peertest"
)

// startUDPPair starts two synced directors with a UDP service on both real servers. It also
// returns a flow to the first server.
func startUDPPair(t *testing.T, seed uint64) (a, b *node, flow conntable.Connection) {
	t.Helper()
	a, b = startSyncedPair(t, seed)
	for _, n := range []*node{a, b} {
		n.kernel.AddTargets(udpTarget(realA), udpTarget(realB))
	}
	time.Sleep(servicesPollInterval + time.Second)
	flow = tcp(1, 0, 300*time.Second)
	flow.Protocol, flow.Dest, flow.Flags = source.UDP, realA, flow.Flags|conntable.FlagInactive
	return a, b, flow
}

func udpTarget(dest netip.AddrPort) source.Target {
	return source.Target{Virtual: vip, Protocol: source.UDP, Dest: dest}
}

// The audit moves a UDP flow on the peers, although kernels ignore the real server of
// an inactive record.
func TestAuditAnnouncesNewServerOfUDPFlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, c := startUDPPair(t, 26)
		a.capture(c)
		time.Sleep(5 * time.Second)
		if e, ok := b.kernel.Entry(c.Key); !ok || e.Dest != realA {
			t.Fatalf("the peer's kernel has %+v, %v", e, ok)
		}
		c.Dest = realB
		// The kernel does not report this packet.
		a.kernel.Serve(c)
		time.Sleep(10 * time.Second)
		if e, ok := b.kernel.Entry(c.Key); !ok || e.Dest != realB {
			t.Errorf("the peer's kernel has %+v, %v; want it to send to %v", e, ok, realB)
		}
	})
}

// Taking a redundant record off the kernel's queue does not drop a newer one.
func TestDequeuingRedundantRecordKeepsNewerOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := New(Config{NodeName: "d1", Keys: testKeys, Transport: peertest.New(1).Node(1), Log: slog.New(slog.DiscardHandler)})
		c := tcp(1, established, 900*time.Second)
		e.addFoundEntry(&source.Entry{Connection: c, Remaining: 900 * time.Second}, 0)
		clock := conntable.NewClock(7)
		same := conntable.Record{Connection: c, Version: clock.Next(), Remaining: 900 * time.Second}
		res := e.mirror.Apply(&same, conntable.ToKernel)
		newer := same
		newer.Version, newer.State = clock.Next(), finWait
		e.mirror.Apply(&newer, conntable.ToKernel)
		if !e.dequeueIfRedundant(&same, &res) || e.toKernel.len() != 1 {
			t.Errorf("%d wait for the kernel, want the newer one", e.toKernel.len())
		}
	})
}

// When a UDP flow changes its real server, peers first inject an active copy, which
// replaces the entry.
func TestUDPFlowChangesServerOnPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, c := startUDPPair(t, 27)
		for i, dest := range []netip.AddrPort{realA, realB, realA} {
			c.Dest = dest
			a.capture(c)
			time.Sleep(time.Second)
			if e, ok := b.kernel.Entry(c.Key); !ok || e.Dest != dest || e.Flags&conntable.FlagInactive == 0 {
				t.Errorf("the peer's kernel has %+v, %v; want an inactive one to %v", e, ok, dest)
			}
			if want := max(1, 2*i+1); b.kernel.Injections() != want {
				t.Errorf("%d injections, want %d", b.kernel.Injections(), want)
			}
		}
	})
}

// A UDP flow moves even if the kernel refuses or loses the first injection.
func TestUDPFlowChangesServerAfterFailedInjection(t *testing.T) {
	for what, x := range injectionFailures {
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, b, c := startUDPPair(t, 30)
				c.Dest = realA
				a.capture(c)
				time.Sleep(time.Second)
				b.kernel.WithLock(x.begin)
				c.Dest = realB
				a.capture(c)
				time.Sleep(500 * time.Millisecond)
				b.kernel.WithLock(x.end)
				time.Sleep(injectionLossCheckInterval + injectRetryInterval)
				if e, ok := b.kernel.Entry(c.Key); !ok || e.Dest != realB || e.Flags&conntable.FlagInactive == 0 {
					t.Errorf("the peer's kernel has %+v, %v; want an inactive one to %v", e, ok, realB)
				}
			})
		})
	}
}

// A UDP flow moves even if the peer gets the new real server later.
func TestUDPFlowChangesServerOnceServerIsAdded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, c := startUDPPair(t, 29)
		b.kernel.RemoveTargets(udpTarget(realB))
		time.Sleep(servicesPollInterval + time.Second)
		for _, c.Dest = range []netip.AddrPort{realA, realB} {
			a.capture(c)
			time.Sleep(time.Second)
		}
		if e, ok := b.kernel.Entry(c.Key); !ok || e.Dest != realA {
			t.Errorf("the peer's kernel has %+v, %v; want what it had", e, ok)
		}
		b.kernel.AddTargets(udpTarget(realB))
		// This is too short for two passes of the audit.
		time.Sleep(servicesPollInterval + 500*time.Millisecond)
		if e, ok := b.kernel.Entry(c.Key); !ok || e.Dest != realB || e.Flags&conntable.FlagInactive == 0 {
			t.Errorf("the peer's kernel has %+v, %v; want an inactive one to %v", e, ok, realB)
		}
	})
}

// However many flows move at once, as after a cut, all of them do.
func TestManyUDPFlowsChangeServerAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, network := startTwoNodes(t, 56)
		for _, n := range []*node{a, b} {
			n.kernel.AddTargets(udpTarget(realA), udpTarget(realB))
		}
		time.Sleep(servicesPollInterval + time.Second)
		const flows = 20_000
		flow := func(i int) conntable.Connection {
			c := tcp(i, 0, 300*time.Second)
			c.Protocol, c.Flags = source.UDP, c.Flags|conntable.FlagInactive
			return c
		}
		for _, dest := range []netip.AddrPort{realA, realB} {
			for i := range flows {
				c := flow(i)
				c.Dest = dest
				a.capture(c)
			}
			time.Sleep(2 * time.Second)
			// The cut makes b learn of the second server in bulk.
			network.SetCut(a.net, b.net, dest == realA)
			time.Sleep(2 * time.Second)
		}
		old := 0
		for i := range flows {
			if e, _ := b.kernel.Entry(flow(i).Key); e.Dest != realB {
				old++
			}
		}
		if old > 0 {
			t.Errorf("%d of %d flows would go to the former server", old, flows)
		}
	})
}
